//! History, presence, rooms and requests, also under load.

mod history;
mod load;
mod presence;
mod requests;
mod room_isolation;
mod room_outages;
mod rooms;
mod visits;
