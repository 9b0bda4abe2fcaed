import io.github.ticketinglock.Ticket;
import java.util.function.BooleanSupplier;

/** The protected work. */
final class Worker {
    private Worker() {}

    /** {@code isSignalled} is the usual signal of the block or term. */
    static void run(Ticket ticket, BooleanSupplier isSignalled) {
        long finishAt = Long.MAX_VALUE;
        while (true) {
            long now = System.currentTimeMillis();
            boolean isStopping = isSignalled.getAsBoolean();
            boolean isLost = ticket.lossReason() != null;
            Host.report(now, isLost ? "step lost" : isStopping ? "step stop" : "step held");
            finishAt = isStopping ? Math.min(finishAt, now + 1000) : finishAt;
            boolean isFinished = switch (Host.CASE) {
                case "hang" -> false;
                case "failure", "exit", "subtask" -> isLost || isStopping;
                case "cancel", "sigterm" -> isLost || now >= finishAt;
                default -> isLost || Host.isGo();
            };
            if (isFinished) {
                Host.report("done");
                return;
            }
            if (Host.is("busy")) {
                while (System.currentTimeMillis() < now + 50) {}
            } else {
                Host.sleep(50);
            }
        }
    }
}
