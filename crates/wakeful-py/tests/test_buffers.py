"""Payloads that are borrowed, and received parts as buffers."""

import gc

import numpy as np
import pytest
from kit import Make, pair, until

import wakeful as w


@pytest.mark.parametrize("size", [0, 10, 1 << 20])
def test_buffers_show_the_parts_before_and_after_they_become_bytes_and_outlive_the_event(make: Make, size: int) -> None:
    server, client = pair(make)
    parts = (b"head", np.arange(size, dtype=np.uint8).tobytes(), b"")
    client.send("orders", *parts)
    event = until(server, w.Message)
    early = event.buffers
    assert event.parts == parts and event.parts is event.parts and event.data == b"".join(parts)
    late = event.buffers
    del event
    gc.collect()
    for views in (early, late):
        assert tuple(map(bytes, views)) == parts
        assert all(view.readonly for view in views)


def test_each_kind_of_array_arrives_as_its_bytes_and_is_free_after_the_call(make: Make) -> None:
    server, client = pair(make)
    frame = np.arange(1 << 18, dtype=">f4").reshape(512, 512)
    for array in (frame, frame.T, frame[::2], frame[:0], np.array(7)):
        expected = array.tobytes()
        client.send("orders", array.data)
        array[...] += 1
        assert until(server, w.Message).data == expected
    growing = bytearray(1 << 20)
    client.send("orders", growing)
    growing.clear()
    assert until(server, w.Message).data == bytes(1 << 20)
