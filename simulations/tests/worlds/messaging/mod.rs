//! History, presence, rooms and requests.

mod history;
mod presence;
mod requests;
mod room_isolation;
mod room_outages;
mod rooms;
mod visits;
