"""Reads and writes protobuf messages by field number."""


def decode(data: bytes) -> dict:
    """The values of each field number."""
    fields, rest = {}, iter(data)

    def number(byte: int) -> int:
        return byte if byte < 128 else byte - 128 + 128 * number(next(rest))

    for tag in rest:
        value = number(next(rest))
        if tag & 7 == 2:
            value = bytes(next(rest) for _ in range(value))
        fields.setdefault(tag >> 3, []).append(value)
    return fields


def field(number: int, value: int | str | bytes) -> bytes:
    """All numbers and lengths here fit in one byte."""
    if isinstance(value, int):
        return bytes([number << 3, value])
    value = value.encode() if isinstance(value, str) else value
    return bytes([number << 3 | 2, len(value)]) + value


def text(message: dict, number: int) -> str:
    return message.get(number, [b""])[0].decode()
