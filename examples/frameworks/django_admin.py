"""An `admin.py` that saves under a lock. See "Django transactions" in docs/sdks/python-frameworks.md.

The admin always calls `save_model` inside `atomic()`, so this locks around `change_view` instead. If you use
`list_editable`, do the same in `changelist_view`.
"""

from django.contrib import admin
from django.contrib.admin.utils import unquote
from django.db import transaction
from locks import broker
from shop.models import Account
from ticketing import key_for


@admin.register(Account)
class AccountAdmin(admin.ModelAdmin):
    @transaction.non_atomic_requests
    def change_view(self, request, object_id, *args, **kwargs):
        with broker.hold(key_for(f"account:{unquote(object_id)}"), wait=15, lease=10):
            return super().change_view(request, object_id, *args, **kwargs)
