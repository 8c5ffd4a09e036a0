"""Serves moto's imitation of AWS on a free port of loopback until standard input ends. Prints the port first."""

import logging
import os
import sys

from moto.server import ThreadedMotoServer


def main() -> None:
    logging.disable(logging.INFO)
    server = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
    server.start()
    print(server.get_host_and_port()[1], flush=True)
    sys.stdin.read()
    os._exit(0)


if __name__ == "__main__":
    main()
