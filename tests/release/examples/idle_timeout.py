"""Checks that an example bounds the time for which a paused transaction can block the next holder."""

#: After this statement, a session that has no idle timeout cannot pass the fence.
REQUIRE_IDLE_TIMEOUT = """
ALTER TABLE ticketing_fence ADD CONSTRAINT has_idle_timeout CHECK (current_setting('idle_in_transaction_session_timeout') <> '0')
"""
