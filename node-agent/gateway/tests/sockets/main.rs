//! Integration tests that run clients, the gateway and small upstream servers in one process, over real sockets.

#[cfg(test)]
mod access_log;
mod acme;
mod admin;
#[cfg(test)]
mod bodies;
mod canaries;
#[cfg(test)]
mod endpoints;
#[cfg(test)]
mod front;
#[cfg(test)]
mod http;
#[cfg(test)]
mod nginx;
#[cfg(test)]
mod ports;
#[cfg(test)]
mod protocols;
#[cfg(test)]
mod rig;
#[cfg(test)]
mod special;
#[cfg(test)]
mod timeouts;
#[cfg(test)]
mod waiting;
