//! Topics, presence, rooms and requests.

mod history;
mod presence;
mod requests;
mod room_isolation;
mod room_outages;
mod rooms;
mod seats;
mod topics;
mod visits;
