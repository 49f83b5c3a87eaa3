"""Takes the place of the module with which aio-pika's tests start RabbitMQ. The broker runs already, and they cannot restart it."""

import pytest

DockerHostInfo, DockerNotAvailableError = object, RuntimeError


def check_docker_available():
    return DockerHostInfo()


class ContainerInfo:
    def __init__(self):
        self.id, self.host, self.ports = "broker", "127.0.0.1", {"5672/tcp": 5672, "5671/tcp": 5671}


class DockerClient:
    def __init__(self, host=None):
        if host is None:
            pytest.skip("it controls the broker through Docker")

    def run(self, *_, **__):
        return ContainerInfo()
