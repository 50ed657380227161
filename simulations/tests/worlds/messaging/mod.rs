//! Topics, presence, rooms and requests.

mod history;
mod presence;
mod requests;
mod rooms;
mod topics;
