"""Makes long logs of the recorded samples, by repeating each with ever later times."""

import re
from datetime import datetime, timedelta
from pathlib import Path

SAMPLES = Path(__file__).parent.parent / "fixtures" / "samples"

# A date and a time to the second, as ISO 8601, Go and Rich write them.
LAYOUTS = ["%Y-%m-%dT%H:%M:%S", "%Y-%m-%d %H:%M:%S", "%Y/%m/%d %H:%M:%S", "%m/%d/%y %H:%M:%S"]
TIME = re.compile(r"(\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d|(?:\d\d)?\d\d/\d\d/\d\d \d\d:\d\d:\d\d)")


def parse(text: str) -> tuple[datetime, str]:
    """A time with its layout."""
    for layout in LAYOUTS:
        try:
            return datetime.strptime(text, layout), layout
        except ValueError:
            continue
    raise ValueError(f"no layout fits {text}")


def write(sample: str, path: Path, size: int) -> None:
    """Writes at least `size` bytes, with two minutes between the copies."""
    text = (SAMPLES / sample).read_text()
    parts = TIME.split(text)
    times = {part: parse(part) for part in parts[1::2]}
    copies = size // len(text.encode()) + 1
    with path.open("w") as file:
        for copy in range(copies):
            shifted = {part: (time + timedelta(minutes=2 * copy)).strftime(layout) for part, (time, layout) in times.items()}
            file.write("".join(shifted.get(part, part) for part in parts))
