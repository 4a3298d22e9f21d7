#!/usr/bin/env python3
"""Writes Rust code that compiles only while the libraries keep the public API of a release.

    pip install tree-sitter tree-sitter-rust
    scripts/upgrade/api.py RELEASE GENERATED > compat/releases/RELEASE/api.rs

GENERATED has the code that a build of the release generated from its .proto files: target/debug/build/keelson-proto-*/out,
or server-*/out before that crate existed.

One line for each path, field, variant, exhaustive list of either, constant, signature and trait implementation,
ending in its name. Names in compat/releases/RELEASE/api-changed.txt are left out, and so are the lines of earlier releases.
A `#[doc(hidden)]` module named `internal` is no interface: its items are recorded only where another module exports them.
"""

import re
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import tree_sitter_rust
from tree_sitter import Language, Node, Parser

ROOT = Path(__file__).resolve().parents[2]
RELEASES = ROOT / "compat" / "releases"
# The directories that a crate has had, the newest first.
CRATES = {
    "engine": ("keelson-engine", "engine"), "client": ("keelson-client", "client"), "raft_base": ("raft/base",),
    "raft_replication": ("raft/replication",), "raft": ("raft",), "workqueue": ("workqueue",),
    "keelson_proto": ("keelson-proto",), "server": ("server",), "oracle": ("simtest/oracle",), "simtest": ("simtest",),
    "models": ("simtest/models",), "operator": ("operator",), "keelson_tls": ("keelson-tls",),
}
PARSER = Parser(Language(tree_sitter_rust.language()))
ITEMS = ("struct_item", "enum_item", "trait_item", "function_item", "const_item", "static_item", "type_item")
# The bound that a derive provides, by the last segment of its name. `Oneof` and `CustomResource` implement no trait for their type.
DERIVES = {
    "Debug": "std::fmt::Debug", "Hash": "std::hash::Hash", "Error": "std::error::Error",
    "Serialize": "serde::Serialize", "Deserialize": "serde::de::DeserializeOwned", "JsonSchema": "schemars::JsonSchema",
    "Parser": "clap::Parser", "Args": "clap::Args", "Subcommand": "clap::Subcommand", "ValueEnum": "clap::ValueEnum",
    "Message": "prost::Message + Default", "Enumeration": "TryFrom<i32> + Into<i32>", "Oneof": "Sized", "CustomResource": "Sized",
}

RustPath = tuple[str, ...]
# A name and the code that checks it.
Check = tuple[str, str]


def text(node: Node | None) -> str:
    return " ".join(node.text.decode().split()) if node else ""


def field(node: Node, name: str) -> Node | None:
    return node.child_by_field_name(name)


def children(node: Node | None, *kinds: str) -> list[Node]:
    return [child for child in node.named_children if child.type in kinds] if node else []


def is_public(node: Node) -> bool:
    return [text(it) for it in children(node, "visibility_modifier")] == ["pub"]


def attributes(node: Node) -> str:
    found = ""
    while (node := node.prev_named_sibling) and node.type in ("attribute_item", "line_comment"):
        found += text(node) if node.type == "attribute_item" else ""
    return found


def is_shipped(node: Node) -> bool:
    return not re.search(r"cfg\((any\()?test", attributes(node))


def is_internal(node: Node) -> bool:
    return node.type == "mod_item" and text(field(node, "name")) == "internal" and "doc(hidden)" in attributes(node)


def imports(node: Node, prefix: RustPath = ()) -> Iterator[tuple[str, RustPath]]:
    """The names that a `use` brings in, with their paths."""
    if node.type in ("use_list", "scoped_use_list"):
        prefix += tuple(filter(None, text(field(node, "path")).split("::")))
        for child in (field(node, "list") or node).named_children:
            yield from imports(child, prefix)
    elif node.type == "use_as_clause":
        yield text(field(node, "alias")), next(imports(field(node, "path"), prefix))[1]
    else:
        path = prefix if node.type == "self" else prefix + tuple(text(node).split("::"))
        yield path[-1], path


def git(*words: str) -> bytes | None:
    ran = subprocess.run(["git", "-C", ROOT, *words], capture_output=True, check=False)
    return ran.stdout if ran.returncode == 0 else None


def custom_resource(spec: Node) -> str:
    """The items that `derive(CustomResource)` adds."""
    name, options = text(field(spec, "name")), dict(re.findall(r'\b(kind|status) = "(\w+)"', attributes(spec)))
    return f"""
        #[derive(Debug, Clone, Serialize, Deserialize, {", ".join(re.findall(r'derive = "([^"]+)"', attributes(spec)))})]
        pub struct {options["kind"]} {{ pub metadata: kube::core::ObjectMeta, pub spec: {name}, pub status: Option<{options["status"]}> }}
        impl {options["kind"]} {{ pub fn new(name: &str, spec: {name}) -> Self {{}} }}
        impl kube::CustomResourceExt for {options["kind"]} {{}}"""


def enum_table(definition: Node, rows: Node) -> str:
    """Expands a macro that defines an enum from rows that start with a variant. Its other repetitions only fill bodies."""
    def source(node: Node | None) -> str:
        return re.sub(r"//.*", "", node.text.decode())[1:-1] if node and node.text else ""

    variants = re.findall(r"(?:^|[,;])\s*([A-Z]\w*)", source(rows))
    body = source(field(children(definition, "macro_rule")[0], "right"))
    body = re.sub(r"(pub enum \w+) \{[^}]*\}", rf"\1 {{ {', '.join(variants)} }}", body)
    return re.sub(r"\$\(.*\),?[+*]", "", body)


class Api:
    """Paths are tuples. A path is canonical if it names the module that defines the item."""

    def __init__(self, release: str, generated: Path) -> None:
        self.release = release
        self.generated = generated
        self.macros: dict[str, Node] = {}
        self.globs: dict[RustPath, str] = {}
        self.items: dict[RustPath, Node] = {}
        self.uses: dict[RustPath, RustPath] = {}
        self.exports: dict[RustPath, list[str]] = {}
        self.impls: list[tuple[RustPath, Node]] = []
        self.public: dict[RustPath, str] = {}
        for crate, directories in CRATES.items():
            for directory in directories:
                if root := self.parse(f"{directory}/src/lib.rs"):
                    self.load((crate,), f"{directory}/src", root)
                    break
        self.paths = [found for module in self.exports if len(module) == 1 for found in self.exported(module, module)]
        # The shortest path in the item's own crate wins.
        for path, item in sorted(self.paths, key=lambda found: (found[0][0] == found[1][0], -len(found[0]))):
            if item[0] in CRATES:
                self.public[item] = "::".join(path)

    def parse(self, path: str) -> Node | None:
        shown = git("show", f"{self.release}:{path}")
        return None if shown is None else PARSER.parse(shown).root_node

    def expand(self, module: RustPath, node: Node) -> str:
        """The source of the public items that a macro generates at `node`."""
        if node.type == "struct_item" and "CustomResource" in attributes(node):
            return custom_resource(node)
        call = node.named_children[0] if node.type == "expression_statement" else node
        if call.type != "macro_invocation":
            return ""
        name, arguments = text(field(call, "macro")).split("::")[-1], children(call, "token_tree")[0]
        # What other crates generate is private.
        if name == "include" and module[0] in ("keelson_proto", "server"):
            return (self.generated / re.findall(r'"/([^"]+)"', text(arguments))[0]).read_text()
        if name == "servers":
            return (self.generated / "servers" / f"{text(arguments)[1:-1]}.rs").read_text().replace("crate::", "keelson_proto::")
        definition = self.macros.get(name)
        return enum_table(definition, arguments) if definition and "pub enum" in text(definition) else ""

    def load(self, module: RustPath, directory: str, body: Node) -> None:
        self.exports.setdefault(module, [])
        # Files before directories, whose modules may use the macros of those files. `internal` may export either.
        for node in sorted(filter(is_shipped, body.named_children), key=lambda it: (is_internal(it), self.is_directory(directory, it))):
            if expanded := self.expand(module, node):
                self.load(module, directory, PARSER.parse(expanded.encode()).root_node)
            name = text(field(node, "name"))
            names = [name]
            if node.type == "mod_item":
                inner = field(node, "body") or self.parse(f"{directory}/{name}.rs") or self.parse(f"{directory}/{name}/mod.rs")
                self.load((*module, name), f"{directory}/{name}", inner)
            elif node.type == "use_declaration":
                found = dict(imports(field(node, "argument")))
                if glob := found.pop("*", None):
                    found |= self.glob(module, glob[:-1], is_public(node))
                self.uses.update({(*module, name): path for name, path in found.items()})
                names = list(found)
            elif node.type == "macro_definition":
                self.macros[name] = node
                if "macro_export" in attributes(node):
                    self.items[(module[0], name)] = node
                    self.exports[module[:1]].append(name)
            elif node.type == "impl_item":
                self.impls.append((module, node))
            elif node.type in ITEMS:
                self.items[(*module, name)] = node
            if is_public(node) and not is_internal(node):
                self.exports[module] += names

    def is_directory(self, parent: str, node: Node) -> bool:
        return node.type == "mod_item" and git("cat-file", "-e", f"{self.release}:{parent}/{text(field(node, 'name'))}") is not None

    def glob(self, module: RustPath, source: RustPath, is_exported: bool) -> dict[str, RustPath]:
        """The names of `use source::*`. Those of a dependency are unknown, so the module's checks repeat the import."""
        if source[0] == "crate" and is_exported:
            source = (module[0], *source[1:])
        if source in self.exports:
            return {name: (*source, name) for name in self.exports[source]}
        if is_exported:
            sys.exit(f"{'::'.join(module)}: a glob export must name an earlier module, of this crate or another in CRATES")
        if source[0] not in ("crate", "super", "self"):
            self.globs[module] = f"use {'::'.join(source)}::*; "
        return {}

    def resolve(self, module: RustPath, path: Sequence[str]) -> RustPath:
        """The canonical form of a path as written in a module; a path into another crate or the prelude stays."""
        first, *rest = path
        local = (*module, first)
        if first in ("crate", "super", "self"):
            base = {"crate": module[:1], "super": module[:-1], "self": module}[first]
        elif local in self.exports and rest or local in self.items:
            base = local
        elif local in self.uses and self.uses[local] != (first,):
            base = self.resolve(module, self.uses[local])
        else:
            base = local if local in self.exports else (first,)
        return self.resolve(base, rest) if rest and base in self.exports else (*base, *rest)

    def exported(self, path: RustPath, module: RustPath) -> Iterator[tuple[RustPath, RustPath]]:
        for name in self.exports[module]:
            item = self.resolve(module, (name,))
            yield (*path, name), item
            if item in self.exports and item not in self.items:
                yield from self.exported((*path, name), item)

    def render(self, module: RustPath, node: Node | None, this: str = "", opaque: bool = False) -> str:
        """A type, bound or parameter list with public paths. With `opaque`, `impl Trait` becomes `_`."""
        if node is None:
            return ""
        if opaque and node.type in ("abstract_type", "bounded_type") and text(node).startswith("impl"):
            return "_"
        is_binding = node.parent.type == "type_binding" and node == field(node.parent, "name")
        is_length = node.type == "identifier" and node.parent.type in ("array_type", "field_expression")
        if node.type == "generic_type":
            item = self.resolve(module, text(field(node, "type")).split("::"))
            if item in self.items and item not in self.public and self.items[item].type == "type_item":
                # A private alias, such as `Result<T>`.
                names = re.findall(r"'?\w+", text(field(self.items[item], "type_parameters")))
                given = (self.render(module, it, this, opaque) for it in node.named_children[-1].named_children)
                arguments = dict(zip(names, given, strict=True))
                return re.sub(r"'?\w+", lambda name: arguments.get(name[0], name[0]), self.render(module, field(node, "type")))
            if item in self.items and item not in self.public:
                # Users can name it only through an alias.
                return "_"
        if is_length or node.type in ("type_identifier", "scoped_type_identifier") and not is_binding:
            if text(node) == "Self":
                return this or "Self"
            item = self.resolve(module, text(node).split("::"))
            if item in self.items and item not in self.public and self.items[item].type in ("type_item", "const_item"):
                alias = self.items[item]
                return self.render(item[:-1], field(alias, "value") or field(alias, "type"))
            return self.public.get(item, "_" if item in self.items else "::".join(item))
        out, at = b"", node.start_byte
        for child in node.children:
            out += node.text[at - node.start_byte : child.start_byte - node.start_byte]
            out += self.render(module, child, this, opaque).encode()
            at = child.end_byte
        return " ".join((out + node.text[at - node.start_byte :]).decode().split())

    def head(self, module: RustPath, nodes: Sequence[Node], parameters: str, this: str = "") -> str:
        """`fn _f<...>(parameters) where ...`, with the generics of all of `nodes`."""
        generics = [
            self.render(module, parameter, this).split(" = ")[0] if not field(parameter, "bounds") else self.render(module, parameter, this)
            for node in nodes if (declared := field(node, "type_parameters")) for parameter in declared.named_children
        ]
        generics.sort(key=lambda parameter: not parameter.startswith("'"))
        bounds = [self.render(module, it, this) for node in nodes for clause in children(node, "where_clause") for it in clause.named_children]
        # With two bounds on `T`, `T::Error` is ambiguous. It belongs to the first, which is that of the `impl` block.
        if len(traits := [it.removeprefix("T: ") for it in bounds if it.startswith("T: ")]) > 1:
            bounds = [re.sub(r"^T::", f"<T as {traits[0]}>::", it) for it in bounds]
        return f"fn _f{'<' + ', '.join(generics) + '>' if generics else ''}({parameters}){' where ' + ', '.join(bounds) if bounds else ''}"

    def function(self, module: RustPath, node: Node, callee: str, owner: Node | None = None, this: str = "") -> str:
        types = []
        for parameter in children(field(node, "parameters"), "parameter", "self_parameter"):
            if parameter.type == "self_parameter":
                types.append(text(parameter).removeprefix("mut ").replace("self", this))
            else:
                types.append(self.render(module, field(parameter, "type"), this))
        modifiers = text(next(iter(children(node, "function_modifiers")), None)).split()
        head = self.head(module, [owner, node] if owner else [node], ", ".join(f"a{n}: {it}" for n, it in enumerate(types)), this)
        call = f"{callee}({', '.join(f'a{n}' for n in range(len(types)))}){'.await' if 'async' in modifiers else ''}"
        returned = field(node, "return_type")
        result = self.render(module, returned, this, opaque=True) or "()"
        if result == "_" and text(returned).startswith("impl"):
            bounds = re.sub(r" \+ ('\w+|use<[^>]*>)", "", self.render(module, returned, this))
            # The bounds may name the function's generics, which a nested function cannot.
            if not field(node, "type_parameters") and not (owner and field(owner, "type_parameters")) and "&" not in bounds:
                return f"{' '.join([*modifiers, head])} {{ fn is(_: {bounds}) {{}} is({call}); }}"
        return f"{' '.join([*modifiers, head])} {{ let _: {result} = {call}; }}"

    def fields(self, module: RustPath, body: Node | None, is_struct: bool) -> tuple[list[tuple[str, str]], bool]:
        """The public fields with their types, and whether users can list all fields."""
        if body is None:
            return [], True
        if body.type == "field_declaration_list":
            listed = [(text(field(it, "name")), field(it, "type"), is_public(it)) for it in children(body, "field_declaration")]
        else:
            kinds = body.children_by_field_name("type")
            listed = [(str(n), it, text(it.prev_named_sibling) == "pub") for n, it in enumerate(kinds)]
        visible = [(name, self.render(module, kind)) for name, kind, public in listed if public or not is_struct]
        return visible, len(visible) == len(listed) and "non_exhaustive" not in attributes(body.parent)

    def data_type(self, item: RustPath, node: Node) -> Iterator[Check]:
        module, path, body = item[:-1], self.public[item], field(node, "body")
        parameters = field(node, "type_parameters")
        names = [text(field(it, "name")) for it in parameters.named_children] if parameters else []
        this = path + (f"<{', '.join(names)}>" if names else "")
        head = self.head(module, [node], f"it: &{this}")
        if node.type == "struct_item":
            fields, is_complete = self.fields(module, body, True)
            for name, kind in fields:
                yield f"{path}.{name}", f"{head} {{ let _: *const {kind} = &raw const it.{name}; }}"
            if is_complete:
                yield f"{path} fields", f"{head} {{ let {path} {{ {', '.join(f'{name}: _' for name, _ in fields)} }} = it; }}"
        else:
            patterns = []
            for variant in children(body, "enum_variant"):
                name = f"{path}::{text(field(variant, 'name'))}"
                fields, is_complete = self.fields(module, field(variant, "body"), False)
                bound = [f"{label}: f{n}" for n, (label, _) in enumerate(fields)] + ([] if is_complete else [".."])
                pattern = f"{name} {{ {', '.join(bound)} }}" if field(variant, "body") else name
                checks = "".join(f" let _: *const {kind} = f{n};" for n, (_, kind) in enumerate(fields))
                patterns.append(f"{name} {{ .. }}")
                yield name, f"{head} {{ if let {pattern} = it {{{checks} }} }}"
            if "non_exhaustive" not in attributes(node):
                exhaustive = f"match it {{ {' | '.join(patterns)} => {{}} }}" if patterns else "match *it {}"
                yield f"{path} variants", f"{head} {{ {exhaustive} }}"
        derived = [name for names in re.findall(r"derive\(([^)]*)\)", attributes(node)) for name in names.replace(",", " ").split()]
        if derived:
            # Derived traits hold if the parameters have them.
            arguments = ", ".join("'_" if name.startswith("'") else "u8" for name in names)
            concrete = f"{path}<{arguments}>" if names else path
            bounds = " + ".join(DERIVES.get(name.split("::")[-1], name) for name in derived)
            yield f"{path} derives", f"fn _f() {{ fn is<T: {bounds}>() {{}} is::<{concrete}>(); }}"

    def trait(self, item: RustPath, node: Node) -> Iterator[Check]:
        module, path = item[:-1], self.public[item]
        methods = children(field(node, "body"), "function_signature_item", "function_item")
        required = [
            f"{'async ' if text(it).startswith('async') else ''}"
            f"fn {text(field(it, 'name'))}{self.render(module, field(it, 'type_parameters'))}{self.render(module, field(it, 'parameters'))}"
            f" -> {self.render(module, field(it, 'return_type')) or '()'} {{ unreachable!() }}"
            for it in methods if it.type == "function_signature_item"
        ]
        generics = self.render(module, field(node, "type_parameters"))
        this = path + re.sub(r":[^,>]*", "", generics)
        if "async_trait" in attributes(node):
            # A gRPC service: all methods are required, and its associated types are streams.
            for it in children(field(node, "body"), "associated_type"):
                stream = self.render(module, field(it, "bounds")).removeprefix(": ")
                required.append(f"type {text(field(it, 'name'))} = std::pin::Pin<Box<dyn {stream}>>;")
            yield f"{path} can be implemented", f"struct Own; #[tonic::async_trait] impl {this} for Own {{ {' '.join(required)} }}"
            return
        if required:
            yield f"{path} can be implemented", f"#[derive(Debug)] struct Own; impl{generics} {this} for Own {{ {' '.join(required)} }}"
        for it in methods:
            name = text(field(it, "name"))
            # A trait object cannot be passed by value.
            is_by_value = any(text(field(parameter, "type")) == "Self" for parameter in children(field(it, "parameters"), "parameter"))
            implementor = f"impl {this}" if is_by_value else f"(dyn {this} + 'static)"
            yield f"{path}::{name}", self.function(module, it, f"{path}::{name}", node, implementor)

    def impl(self, module: RustPath, node: Node) -> Iterator[Check]:
        kind = field(node, "type")
        owner = self.resolve(module, text(field(kind, "type") if kind and kind.type == "generic_type" else kind).split("::"))
        if owner not in self.public:
            return
        path, this = self.public[owner], self.render(module, kind)
        if trait := self.render(module, field(node, "trait")):
            if trait != "Drop" and not re.search(r"(?<![\w'])_\b", trait):
                bounded = self.head(module, [node], "")
                names = re.findall(r"\w+", text(field(node, "type_parameters")))
                if any(re.search(rf"\b{name}\b", trait) for name in names):
                    bounded += f"{',' if ' where ' in bounded else ' where'} {this}: {trait} {{}}"
                else:
                    bounded += f" {{ fn is<T: {trait}>() {{}} is::<{this}>(); }}"
                yield f"{path}: {trait}", bounded
            return
        for it in filter(is_shipped, filter(is_public, children(field(node, "body"), "function_item", "const_item"))):
            name = text(field(it, "name"))
            if it.type == "const_item":
                yield f"{path}::{name}", f"fn _f() {{ let _: {self.render(module, field(it, 'type'), this)} = <{this}>::{name}; }}"
            else:
                yield f"{path}::{name}", self.function(module, it, f"<{this}>::{name}", node, this)

    def checks(self) -> Iterator[Check]:
        for used, _ in self.paths:
            yield f"use {'::'.join(used)}", f"use {'::'.join(used)};"
        for item, path in self.public.items():
            node, module = self.items.get(item), item[:-1]
            kind = node.type if node else None
            if kind in ("struct_item", "enum_item"):
                yield from self.data_type(item, node)
            elif kind == "trait_item":
                yield from self.trait(item, node)
            elif kind == "function_item":
                yield path, self.function(module, node, path)
            elif kind in ("const_item", "static_item"):
                yield path, f"fn _f() {{ let _: &{self.render(module, field(node, 'type'))} = &{path}; }}"
            elif kind == "type_item":
                this = path + text(field(node, "type_parameters"))
                yield path, f"{self.head(module, [node], f'it: {this}')} {{ let _: {self.render(module, field(node, 'type'))} = it; }}"
        for module, node in self.impls:
            yield from ((name, self.globs.get(module, "") + code) for name, code in self.impl(module, node))


def earlier_lines(release: str) -> set[str]:
    others = (it for it in RELEASES.iterdir() if it.name != release)
    earlier = (it for it in others if git("merge-base", "--is-ancestor", it.name, release) is not None)
    return {line for it in earlier for line in (it / "api.rs").read_text().splitlines()}


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    release, generated = sys.argv[1], Path(sys.argv[2])
    if not (generated / "descriptors.bin").exists():
        sys.exit(f"{generated} has no descriptors.bin; name the output of the build script, from a build of the server")
    listed = RELEASES / release / "api-changed.txt"
    lines = listed.read_text().splitlines() if listed.exists() else []
    changed = {line.partition("#")[0].strip() for line in lines} - {""}
    checks = list(Api(release, generated).checks())
    if not checks:
        sys.exit(f"{release} has none of {', '.join(CRATES)}")
    if unknown := changed - {name for name, _ in checks}:
        sys.exit(f"{listed} names what {release} does not have: {', '.join(sorted(unknown))}")
    print(f"// Generated by scripts/upgrade/api.py {release}, without the lines of earlier releases. Do not edit.")
    earlier = earlier_lines(release)
    for name, code in sorted(checks):
        line = f"const _: () = {{ {code} }}; // {name}"
        if name not in changed and line not in earlier:
            print(line)


if __name__ == "__main__":
    main()
