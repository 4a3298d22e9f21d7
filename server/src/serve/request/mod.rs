//! Handles one request, from its headers to the end of its response. It knows no sockets.
//!
//! READING ORDER
//! 1. `front`: routes the request to a gRPC service or an HTTP handler; `needs`: who may call each method.
//! 2. `clients`: identifies the sender for fair queueing; `metadata`: which headers are kept; `unread` and `linger`: drain the
//!    rest of a body before and after an early response; `charged`: applies the memory budget.
//! 3. `tap`: observes bodies as they pass; `rows`: counts the keys of a range response; `describe`: requests and responses as log text.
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
    crate::util::mutate::run(3000, &fuzz::seeds(), fuzz::check);
}
