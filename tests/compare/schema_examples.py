"""Makes a smallest document for each key, word and type that a JSON Schema allows.

A value has the right type and unit, but may be senseless. A definition is spelt out only where it is first used.
"""

from collections.abc import Iterator

from differ import Json, Record

Schema = Record | bool
# The place of a key or a word, such as `sinks.http.method=PUT`, and a value that has it.
Example = tuple[str, Json]

TEXT_BY_FORMAT = {"size": "16MiB", "interval": "30s"}


def all_examples(schema: Record) -> Iterator[Example]:
    for place, document in Walk(schema["$defs"]).examples(schema):
        yield place.removeprefix("."), document


def alternatives(schema: Record) -> list[Schema]:
    if isinstance(schema.get("type"), list):
        return [schema | {"type": kind} for kind in schema["type"] if kind != "null"]
    if "enum" in schema:
        return [{"const": word} for word in schema["enum"] if word is not None]
    listed = schema.get("anyOf", []) + schema.get("oneOf", [])
    return [one for one in listed if one is True or one.get("type") != "null"]


class Walk:
    def __init__(self, definitions: dict[str, Schema]) -> None:
        self.definitions = definitions
        self.visited: set[str] = set()

    def resolve(self, reference: str) -> Schema:
        return self.definitions[reference.removeprefix("#/$defs/")]

    def smallest(self, schema: Schema) -> Json:
        if isinstance(schema, bool):
            return "x"
        if "$ref" in schema:
            return self.smallest(self.resolve(schema["$ref"]))
        if "const" in schema:
            return schema["const"]
        if choices := alternatives(schema):
            return self.smallest(choices[0])

        match schema.get("type"):
            case "boolean":
                return True
            case "integer" | "number":
                return max(schema.get("minimum", 1), 1)
            case "array":
                return [self.smallest(schema.get("items", True))]
            case "object" if schema.get("minProperties"):
                return {"x": self.smallest(schema["additionalProperties"])}
            case "object":
                return {key: self.smallest(schema["properties"][key]) for key in schema.get("required", [])}
            case "string":
                return schema.get("default") or TEXT_BY_FORMAT.get(schema.get("format", ""), "x")
            case _:
                return {"x": "x"}

    def examples(self, schema: Schema) -> Iterator[Example]:
        if isinstance(schema, bool) or schema.get("$ref") in self.visited:
            yield "", self.smallest(schema)
        elif "$ref" in schema:
            self.visited.add(schema["$ref"])
            yield from self.examples(self.resolve(schema["$ref"]))
        elif choices := alternatives(schema):
            for choice in choices:
                yield from self.examples(choice)
        elif "const" in schema:
            yield f"={schema['const']}", schema["const"]
        elif schema.get("type") == "array":
            for place, element in self.examples(schema.get("items", True)):
                yield f"[]{place}", [element]
        elif schema.get("type") == "object":
            yield from self.members(schema)
        else:
            yield f":{schema.get('type', 'any')}", self.smallest(schema)

    def members(self, schema: Record) -> Iterator[Example]:
        smallest = self.smallest(schema)
        required = schema.get("required", [])
        properties = schema.get("properties", {})
        # A source's or a sink's kind is its required key, and tells apart the keys beside it.
        kind = "".join(f".{key}" for key in required if "$ref" in properties[key])

        # References come first, so that the stages are spelt out at the top, and not below a sink.
        for key, inner in sorted(properties.items(), key=lambda item: item[1] is True or "$ref" not in item[1]):
            prefix = "" if key in required else kind
            for place, value in self.examples(inner):
                yield f"{prefix}.{key}{place}", smallest | {key: value}

        others = schema.get("additionalProperties")
        if isinstance(others, dict):
            for place, value in self.examples(others):
                yield f".NAME{place}", smallest | {"x": value}
        elif not properties:
            yield ":object", smallest
