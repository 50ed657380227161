// Makes the SDK use `ws`, because a standard WebSocket refuses to send the close codes of a proxy, such as 1012.
// Import it before the SDK.
import { WebSocket } from "ws";

globalThis.WebSocket = WebSocket;
