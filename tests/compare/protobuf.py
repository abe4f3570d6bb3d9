"""Decodes Snappy and protobuf, as far as a remote write request needs them."""

from collections import defaultdict
from io import BytesIO

VARINT, FIXED_64, DELIMITED, FIXED_32 = 0, 1, 2, 5
LITERAL, SHORT_COPY, LONG_COPY = 0, 1, 2


def read_varint(data: BytesIO) -> int:
    value = 0
    shift = 0
    while True:
        byte = data.read(1)[0]
        value |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            return value


def read_little_endian(data: BytesIO, size: int) -> int:
    return int.from_bytes(data.read(size), "little")


def decompress_snappy(block: bytes) -> bytes:
    """The format is in google/snappy, format_description.txt."""
    data = BytesIO(block)
    size = read_varint(data)

    text = bytearray()
    while len(text) < size:
        tag = data.read(1)[0]
        kind = tag & 3
        length = (tag >> 2) + 1

        if kind == LITERAL:
            if length > 60:
                length = read_little_endian(data, length - 60) + 1
            text += data.read(length)
            continue

        if kind == SHORT_COPY:
            length = (tag >> 2 & 7) + 4
            offset = tag >> 5 << 8 | read_little_endian(data, 1)
        elif kind == LONG_COPY:
            offset = read_little_endian(data, 2)
        else:
            offset = read_little_endian(data, 4)

        # A copy may overlap its own output.
        for _ in range(length):
            text.append(text[-offset])

    return bytes(text)


def parse_fields(message: bytes) -> dict[int, list[bytes]]:
    """Returns the values of each field number, except varints."""
    data = BytesIO(message)

    fields = defaultdict(list)
    while data.tell() < len(message):
        number, wire_type = divmod(read_varint(data), 8)
        if wire_type == VARINT:
            read_varint(data)
        elif wire_type == DELIMITED:
            fields[number].append(data.read(read_varint(data)))
        else:
            fields[number].append(data.read({FIXED_64: 8, FIXED_32: 4}[wire_type]))
    return fields
