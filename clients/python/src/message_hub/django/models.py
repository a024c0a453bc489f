from django.db import models


class OutgoingMessage(models.Model):
    """A message that the relay has not sent yet. Tests can read it, and Django empties it between them."""

    id: "models.BigAutoField[int, int]" = models.BigAutoField(primary_key=True)
    message: "models.TextField[str, str]" = models.TextField()

    class Meta:
        db_table = "hub_outgoing"
        default_permissions = ()
