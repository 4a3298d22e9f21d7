//! Calls to any method by name, as any user, over gRPC or the JSON gateway.
//!
//! Server-specific fields are removed from responses: the responder's identity, tokens and sizes. Members are
//! numbered in the order in which they were added, and the server itself is member 0.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::LazyLock;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use prost_reflect::{
    DescriptorPool, DynamicMessage, MethodDescriptor, ReflectMessage as _, SerializeOptions, Value,
};
use serde_json::Value as Json;
use tokio::net::TcpStream;
use tonic::Status;

use crate::common::auth::with_token;
use crate::common::{Connection, RawCodec};
use crate::step::Outcome;

static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(server_base::protocol::pb::DESCRIPTORS).expect("descriptors"));

/// A request to any method, with its user and transport.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Call {
    /// Service and method: `/etcdserverpb.Auth/UserAdd`.
    #[prost(string, tag = "1")]
    pub(crate) path: String,
    /// The user. Empty sends no token, and `?` sends an invalid one.
    #[prost(string, tag = "2")]
    pub(crate) by: String,
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) request: Vec<u8>,
    /// The path after `/v3/` for the JSON gateway, or empty for gRPC.
    #[prost(string, tag = "4")]
    pub(crate) gateway: String,
    /// The number of bytes to cut from the end of the JSON.
    #[prost(uint32, tag = "5")]
    pub(crate) cut: u32,
}

impl Call {
    fn method(&self) -> MethodDescriptor {
        let (service, name) = self.path[1..].split_once('/').expect("a service and a method");
        let service = POOL.get_service_by_name(service).expect("a service of etcd's");
        service.methods().find(|method| method.name() == name).expect("one of its methods")
    }

    fn message(&self) -> DynamicMessage {
        DynamicMessage::decode(self.method().input(), &self.request[..]).expect("a request")
    }

    /// Formats the call for failure messages.
    pub(crate) fn text(&self) -> String {
        let way =
            if self.gateway.is_empty() { "gRPC".to_owned() } else { format!("JSON cut by {}", self.cut) };
        format!("{} by {:?} {} ({way})", self.path, self.by, self.message())
    }

    /// Formats a response for failure messages.
    pub(crate) fn answer_text(&self, messages: &[Vec<u8>]) -> String {
        let one = |bytes: &Vec<u8>| match DynamicMessage::decode(self.method().output(), &bytes[..]) {
            Ok(message) if self.gateway.is_empty() => message.to_string(),
            _ => String::from_utf8_lossy(bytes).into_owned(),
        };
        messages.iter().map(one).collect::<Vec<_>>().join(" ")
    }
}

/// Makes calls to one server.
pub(crate) struct Caller {
    address: SocketAddr,
    connection: Connection,
    /// Auth tokens by user name.
    tokens: HashMap<String, String>,
    /// Member ids: the server's own, then the added members' in order.
    members: Vec<u64>,
}

impl Caller {
    pub(crate) fn new(address: SocketAddr, connection: Connection) -> Caller {
        Caller { address, connection, tokens: HashMap::new(), members: Vec::new() }
    }

    pub(crate) async fn take(&mut self, call: &Call) -> Outcome {
        if self.members.is_empty() {
            let status = Call { path: "/etcdserverpb.Maintenance/Status".to_owned(), ..Call::default() };
            let answer = self.ask(&status, Vec::new()).await.expect("a status");
            let answer = DynamicMessage::decode(status.method().output(), answer).expect("an answer");
            self.members.push(number(inner(&answer, "header").as_ref(), "member_id"));
        }
        if !call.gateway.is_empty() {
            return self.ask_in_json(call).await;
        }
        let mut request = call.message();
        for field in ["ID", "targetID"] {
            if call.path.contains("Cluster/Member") || call.path.ends_with("MoveLeader") {
                let Some(id) = request.get_field_by_name(field).and_then(|id| id.as_u64()) else { continue };
                let id = self.members.get(id as usize).copied().unwrap_or(id);
                request.set_field_by_name(field, Value::U64(id));
            }
        }
        let mut bytes = Vec::new();
        prost::Message::encode(&request, &mut bytes).expect("memory");
        match self.ask(call, bytes).await {
            Err(status) => Outcome::refused(&status),
            Ok(answer) => {
                let mut answer = DynamicMessage::decode(call.method().output(), answer).expect("an answer");
                self.clean(call, &mut answer);
                let mut bytes = Vec::new();
                prost::Message::encode(&answer, &mut bytes).expect("memory");
                Outcome::Answered(vec![bytes])
            }
        }
    }

    fn token(&self, call: &Call) -> Option<&str> {
        if call.by == "?" { Some("none.7") } else { self.tokens.get(&call.by).map(String::as_str) }
    }

    /// Makes the call over gRPC, and returns the first response.
    async fn ask(&self, call: &Call, message: Vec<u8>) -> Result<Bytes, Status> {
        let mut client = tonic::client::Grpc::new(self.connection.clone());
        client.ready().await.expect("connected");
        let request = with_token(self.token(call), tokio_stream::once(Bytes::from(message)));
        let path = call.path.parse().expect("a path");
        let mut answers = client.streaming(request, path, RawCodec).await?.into_inner();
        Ok(answers.message().await?.unwrap_or_default())
    }

    fn clean(&mut self, call: &Call, answer: &mut DynamicMessage) {
        if let Some(header) = inner(answer, "header") {
            let mut kept = DynamicMessage::new(header.descriptor());
            kept.set_field_by_name(
                "revision",
                header.get_field_by_name("revision").expect("a field").into_owned(),
            );
            answer.set_field_by_name("header", Value::Message(kept));
        }
        match call.path.rsplit_once('/').expect("a method").1 {
            "Authenticate" => {
                let name =
                    call.message().get_field_by_name("name").expect("a field").as_str().map(str::to_owned);
                let token = answer.get_field_by_name("token").expect("a field").as_str().map(str::to_owned);
                self.tokens.insert(name.expect("text"), token.expect("text"));
                answer.clear_field_by_name("token");
            }
            "Status" => {
                let leads = number(Some(answer), "leader") == self.members[0];
                answer.set_field_by_name("leader", Value::U64(leads.into()));
                for size in ["dbSize", "dbSizeInUse", "raftIndex", "raftTerm", "raftAppliedIndex"] {
                    answer.clear_field_by_name(size);
                }
            }
            "Hash" => answer.clear_field_by_name("hash"),
            "LeaseTimeToLive" => {
                let of = |field| {
                    answer.get_field_by_name(field).and_then(|seconds| seconds.as_i64()).expect("a number")
                };
                let (left, granted) = (of("TTL"), of("grantedTTL"));
                if left > 0 {
                    assert!((0..600).contains(&(granted - left)), "{left} of {granted} seconds left");
                    answer.set_field_by_name("TTL", Value::I64(granted));
                }
            }
            name if name.starts_with("Member") => self.rename_members(answer),
            _ => {}
        }
    }

    fn rename_members(&mut self, answer: &mut DynamicMessage) {
        if let Some(added) = inner(answer, "member") {
            self.members.push(number(Some(&added), "ID"));
        }
        let rename = |member: &mut DynamicMessage| {
            let id = number(Some(member), "ID");
            let place = self.members.iter().position(|known| *known == id).expect("a member that was added");
            if place == 0 {
                for own in ["name", "peerURLs", "clientURLs"] {
                    member.clear_field_by_name(own);
                }
            }
            member.set_field_by_name("ID", Value::U64(place as u64));
        };
        if let Some(Value::Message(member)) = answer.get_field_by_name_mut("member")
            && member.fields().next().is_some()
        {
            rename(member);
        }
        if let Some(Value::List(members)) = answer.get_field_by_name_mut("members") {
            members.iter_mut().filter_map(Value::as_message_mut).for_each(rename);
            members.sort_by_key(|member| number(member.as_message(), "ID"));
        }
    }

    async fn ask_in_json(&self, call: &Call) -> Outcome {
        let options = SerializeOptions::new().use_proto_field_name(true);
        let mut body = Vec::new();
        let mut writer = serde_json::Serializer::new(&mut body);
        call.message().serialize_with_options(&mut writer, &options).expect("memory");
        body.truncate(body.len().saturating_sub(call.cut as usize));
        let stream = TcpStream::connect(self.address).await.expect("it listens");
        stream.set_nodelay(true).expect("a socket");
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.expect("HTTP/1");
        tokio::spawn(connection);
        let request = http::Request::post(format!("/v3/{}", call.gateway)).header("host", "localhost");
        let request = match self.token(call) {
            Some(token) => request.header("authorization", token),
            None => request,
        };
        let answer =
            sender.send_request(request.body(Full::new(Bytes::from(body))).expect("a request")).await;
        let answer = answer.expect("an answer");
        let status = answer.status().as_u16().to_string();
        let text = answer.into_body().collect().await.expect("a body").to_bytes();
        let mut answer: Json = serde_json::from_slice(&text).unwrap_or_else(|_| panic!("{call:?}: {text:?}"));
        if let Some(fields) = answer.as_object_mut() {
            if let Some(header) = fields.get_mut("header").and_then(Json::as_object_mut) {
                header.retain(|field, _| field == "revision");
            }
            if call.cut > 0 {
                // etcd and Keelson word their JSON syntax errors differently.
                fields.remove("message");
            }
        }
        Outcome::Answered(vec![status.into_bytes(), answer.to_string().into_bytes()])
    }
}

/// A message in a field, if it is there.
fn inner(message: &DynamicMessage, field: &str) -> Option<DynamicMessage> {
    message
        .has_field_by_name(field)
        .then(|| message.get_field_by_name(field).expect("a field").as_message().cloned())?
}

fn number(message: Option<&DynamicMessage>, field: &str) -> u64 {
    message.and_then(|message| message.get_field_by_name(field)?.as_u64()).expect("a number")
}
