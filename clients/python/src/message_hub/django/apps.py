from django.apps import AppConfig


class MessageHubConfig(AppConfig):
    name = "message_hub.django"
    label = "message_hub"
    verbose_name = "Message Hub"
