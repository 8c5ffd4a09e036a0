"""Mounts a receiver in Flask."""

from typing import Any

from flask import Blueprint, Response, request

from ._receiver import Receiver


def blueprint(hooks: Receiver[Any], path: str) -> Blueprint:
    """For `app.register_blueprint`."""

    def receive() -> Response:
        return Response(*hooks.receive(dict(request.headers), request.get_data))

    routes = Blueprint(f"hookgate{path.replace('.', '_')}", __name__)
    routes.post(path)(receive)
    return routes
