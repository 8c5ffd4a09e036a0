from django.apps import AppConfig


class HookgateConfig(AppConfig):
    name = "hookgate_handler.django"
    label = "hookgate"
