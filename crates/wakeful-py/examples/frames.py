"""Publishes camera frames as numpy arrays to a viewer that is slower than the camera: `python frames.py`

Each record has two parts: the array's type and shape in JSON, and its bytes. Both ends share this process only to keep
the example short.
"""

import json
import threading
import time

import numpy as np
from numpy.typing import NDArray

import wakeful

FRAMES = 60


def encode(frame: NDArray[np.generic]) -> tuple[bytes, memoryview]:
    return json.dumps({"dtype": frame.dtype.str, "shape": frame.shape}).encode(), frame.data


def decode(header: memoryview, pixels: memoryview) -> NDArray[np.generic]:
    """Returns a read-only view of the pixels, without a copy."""
    layout = json.loads(bytes(header))
    return np.frombuffer(pixels, dtype=layout["dtype"]).reshape(layout["shape"])


def film(camera: wakeful.Engine) -> None:
    for number in range(1, FRAMES + 1):
        frame = np.full((480, 640, 3), number, dtype=np.uint8)
        camera.publish("frames", "front", *encode(frame))  # the channel, the topic, and then the parts
        time.sleep(1 / 60)


def view(viewer: wakeful.Engine) -> None:
    for event in viewer:
        if isinstance(event, wakeful.Gap):
            print("skipped", event.missed)
        elif isinstance(event, wakeful.Published):
            frame = decode(*event.buffers)
            print(event.topic.decode(), frame.shape, "brightness", frame.max())
            if frame.max() == FRAMES:
                return
            time.sleep(0.1)  # stands for slow processing


def main() -> None:
    # With `thread=True`, an engine keeps running while its program sleeps or computes.
    with (
        wakeful.Engine(thread=True) as camera,
        wakeful.Engine(thread=True) as viewer,
    ):
        # `keep_latest` skips the frames that the viewer has no time for. `retain_latest` serves a late viewer.
        endpoint = camera.bind_publisher("frames", "tcp://127.0.0.1:0", keep_latest=True, retain_latest=4 << 20)
        viewer.subscribe("frames", endpoint, filters="front", keep_latest=True)
        filming = threading.Thread(target=film, args=[camera])
        filming.start()
        view(viewer)
        filming.join()


if __name__ == "__main__":
    main()
