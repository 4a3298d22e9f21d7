//! Handles one request, from its headers to the end of its response. Sockets are handled by
//! `serve::connection`.
//!
//! READING ORDER
//! 1. `front`: routes the request to a gRPC service or an HTTP handler; `needs`: defines the privilege that
//!    each method requires.
//! 2. `clients`: identifies the sender for fair queueing; `metadata`: drops unused headers; `unread`: drains
//!    the unread part of a request body before the response is sent; `linger`: drains it afterwards;
//!    `charged`: applies the memory budget.
//! 3. `tap`: observes bodies as they pass; `rows`: counts the keys of a range response; `describe`:
//!    summarizes requests and responses for the log.
//! 4. `slow`: logs slow requests; `traced`: tracing spans; `audit`: logs administrative requests.

mod audit;
mod charged;
pub(super) mod clients;
mod describe;
pub(super) mod front;
#[cfg(test)]
mod fuzz;
mod linger;
mod metadata;
mod needs;
mod rows;
pub(super) mod slow;
mod tap;
mod traced;
pub(super) mod unread;

#[test]
fn mutated_grpc_bodies_read_as_with_prost() {
    crate::mutate::run(3000, &fuzz::seeds(), fuzz::check);
}
