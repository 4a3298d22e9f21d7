//! A protobuf message of Kubernetes, written together with its managedFields: the JSON tree of the names of
//! its fields.
//!
//! A field whose name is empty is left out of that tree, and so is all within it.
//!
//! LAYOUT of an object: | "k8s\0" | 1: { 1: apiVersion, 2: kind } | 2: { 1: metadata, spec, status } | 3: "" | 4: "" |

/// Wire types.
const VARINT: u64 = 0;
const DELIMITED: u64 = 2;
/// Initial capacity, which saves most messages from growing.
const USUAL_BYTES: usize = 1024;

/// The fields of a message.
#[derive(Debug, Default, Clone)]
pub(super) struct Message {
    proto: Vec<u8>,
    /// Members of a JSON object, each with a comma after it.
    managed: String,
}

impl Message {
    pub(super) fn of(fill: impl FnOnce(&mut Message)) -> Self {
        let mut message =
            Message { proto: Vec::with_capacity(USUAL_BYTES), managed: String::with_capacity(USUAL_BYTES) };
        fill(&mut message);
        message
    }

    pub(super) fn text(&mut self, tag: u64, name: &str, text: &str) -> &mut Self {
        self.bytes(tag, text.as_bytes());
        self.group(name, |_| {})
    }

    pub(super) fn number(&mut self, tag: u64, name: &str, number: u64) -> &mut Self {
        put_varint(&mut self.proto, (tag << 3) | VARINT);
        put_varint(&mut self.proto, number);
        self.group(name, |_| {})
    }

    pub(super) fn time(&mut self, tag: u64, name: &str, seconds: u64) -> &mut Self {
        self.nested(tag, name, |time| _ = time.number(1, "", seconds).number(2, "", 0))
    }

    /// Writes an empty string for each of `tags`, since Kubernetes encodes empty strings too.
    pub(super) fn empty(&mut self, tags: &[u64]) -> &mut Self {
        tags.iter().for_each(|tag| self.bytes(*tag, b""));
        self
    }

    /// Writes an entry of a map of strings.
    pub(super) fn pair(&mut self, tag: u64, key: &str, value: &str) -> &mut Self {
        self.nested(tag, key, |pair| _ = pair.text(1, "", key).text(2, "", value))
    }

    /// Writes an entry of a map of quantities.
    pub(super) fn quantity(&mut self, tag: u64, key: &str, value: &str) -> &mut Self {
        self.nested(tag, key, |pair| _ = pair.text(1, "", key).nested(2, "", |q| _ = q.text(1, "", value)))
    }

    pub(super) fn nested(&mut self, tag: u64, name: &str, fill: impl FnOnce(&mut Message)) -> &mut Self {
        self.group(name, |message| message.delimited(tag, fill))
    }

    /// Writes an element of a list whose elements are told apart by the field `key`.
    pub(super) fn keyed(
        &mut self,
        tag: u64,
        (key, value): (&str, &str),
        fill: impl FnOnce(&mut Message),
    ) -> &mut Self {
        self.managed.extend([r#""k:{\""#, key, r#"\":\""#, value, r#"\"}":{".":{},"#]);
        self.delimited(tag, fill);
        self.close()
    }

    /// Writes the elements of a list or a map. They have a parent, `name`, only in managedFields.
    pub(super) fn group(&mut self, name: &str, fill: impl FnOnce(&mut Message)) -> &mut Self {
        let before = self.managed.len();
        if name.is_empty() {
            fill(self);
            self.managed.truncate(before);
            return self;
        }
        self.managed.extend(["\"f:", name, "\":{"]);
        fill(self);
        self.close()
    }

    /// Appends the fields of `other`.
    pub(super) fn append(&mut self, other: &Message) -> &mut Self {
        self.proto.extend_from_slice(&other.proto);
        self.managed.push_str(&other.managed);
        self
    }

    /// Writes the reference to the owner, as a field of metadata.
    pub(super) fn owner(&mut self, (api, kind): (&str, &str), name: &str, uid: &str) -> &mut Self {
        self.group("ownerReferences", |owners| {
            owners.keyed(13, ("uid", uid), |owner| {
                owner.text(1, "", kind).text(3, "", name).text(4, "", uid).text(5, "", api).number(6, "", 1);
            });
        })
    }

    fn close(&mut self) -> &mut Self {
        if self.managed.ends_with(',') {
            self.managed.pop();
        }
        self.managed.push_str("},");
        self
    }

    fn bytes(&mut self, tag: u64, bytes: &[u8]) {
        put_varint(&mut self.proto, (tag << 3) | DELIMITED);
        put_varint(&mut self.proto, bytes.len() as u64);
        self.proto.extend_from_slice(bytes);
    }

    /// Writes a message that is inlined in managedFields.
    pub(super) fn delimited(&mut self, tag: u64, fill: impl FnOnce(&mut Message)) {
        put_varint(&mut self.proto, (tag << 3) | DELIMITED);
        let start = self.proto.len();
        fill(self);
        // The length is known only now: it is written behind the content, and moved before it.
        let end = self.proto.len();
        put_varint(&mut self.proto, (end - start) as u64);
        let (mut length, length_bytes) = ([0; 10], self.proto.len() - end);
        length[..length_bytes].copy_from_slice(&self.proto[end..]);
        self.proto.copy_within(start..end, start + length_bytes);
        self.proto[start..start + length_bytes].copy_from_slice(&length[..length_bytes]);
    }
}

/// An object before it is put into its envelope.
pub(super) struct Object<'a> {
    /// apiVersion and kind.
    pub(super) kind: (&'a str, &'a str),
    pub(super) name: &'a str,
    pub(super) namespace: &'a str,
    pub(super) uid: &'a str,
    pub(super) created: u64,
    /// Further fields of the metadata.
    pub(super) metadata: Message,
    /// The fields after the metadata, by who manages them. The first manager also has the metadata.
    pub(super) parts: &'a [Part<'a>],
}

/// The fields that one manager has set.
pub(super) struct Part<'a> {
    pub(super) manager: &'a str,
    pub(super) updated: u64,
    pub(super) fields: Message,
}

impl Object<'_> {
    /// Encodes the object as kube-apiserver stores it.
    pub(super) fn encode(&self) -> Vec<u8> {
        let bytes = |message: &Message| message.proto.len() + message.managed.len();
        let parts: usize = self.parts.iter().map(|part| bytes(&part.fields)).sum();
        let mut out = Message::default();
        out.proto.reserve(bytes(&self.metadata) + parts + 512);
        out.proto.extend_from_slice(b"k8s\0");
        out.delimited(1, |kind| _ = kind.text(1, "", self.kind.0).text(2, "", self.kind.1));
        out.delimited(2, |object| {
            object.delimited(1, |metadata| self.put_metadata(metadata));
            self.parts.iter().for_each(|part| object.proto.extend_from_slice(&part.fields.proto));
        });
        out.empty(&[3, 4]);
        out.proto
    }

    fn put_metadata(&self, out: &mut Message) {
        out.text(1, "", self.name).text(3, "", self.namespace).empty(&[4]).text(5, "", self.uid).empty(&[6]);
        out.time(8, "", self.created).proto.extend_from_slice(&self.metadata.proto);
        for (at, part) in self.parts.iter().enumerate() {
            let own = if at == 0 { self.metadata.managed.trim_end_matches(',') } else { "" };
            let (open, close) = if own.is_empty() { ("{", "") } else { (r#"{"f:metadata":{"#, "},") };
            let tree = [open, own, close, part.fields.managed.trim_end_matches(','), "}"].concat();
            out.delimited(17, |entry| {
                entry.text(1, "", part.manager).text(2, "", "Update").text(3, "", self.kind.0);
                entry.time(4, "", part.updated).text(6, "", "FieldsV1");
                entry.delimited(7, |fields| fields.bytes(1, tree.as_bytes()));
                entry.text(8, "", if at == 0 { "" } else { "status" });
            });
        }
    }
}

fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}
