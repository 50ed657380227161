// The names of the adapter's keys, topics and requests.
//
// An *old* server or emitter is one of version 0.1.5 or earlier. It knows no applications, so the servers of all
// applications share the list of a namespace, where old servers find them.

/** The application of a server without the option `key`. */
export const DEFAULT_APPLICATION = "socket.io";

/** Returns the application that an option names. As in socket.io-redis, an empty value means the default one. */
export const applicationOf = (name: string | number | undefined): string => (name ? String(name) : DEFAULT_APPLICATION);

/** The set of the ids of a namespace's servers. */
export const serversKey = (namespace: string): string => `headcount:socket.io:servers:${namespace}`;

/** The hash with the application and the run of each server that is not old. The number is the version of its values. */
export const recordsKey = (namespace: string): string => `headcount:socket.io:records:1:${namespace}`;

/** The topic on which the servers of a node receive from servers that are not old. */
export const nodeTopic = (node: string): string => `headcount:socket.io:node:${node}`;

/** The topic on which a server receives from old servers, and from those that do not list it. */
export const inboxTopic = (namespace: string, server: string): string => `headcount:socket.io:${namespace}:${server}`;

/** The topic on which emitters send to all servers of the default application, if none accepts batches. */
export const emitterTopic = (namespace: string): string => `headcount:socket.io:emitted:${namespace}`;

/** The request with which an emitter asks one server of an application to execute a batch of commands. */
export const batchRequestName = (application: string, namespace: string): string =>
  `headcount:socket.io:commands:${JSON.stringify(application)}${namespace}`;

/** The name of that request for old servers and emitters. */
export const oldBatchRequestName = (namespace: string): string => `headcount:socket.io:batch:${namespace}`;

/** The request with which an emitter of version 0.1.2 asks one server to broadcast an event. */
export const emitRequestName = (namespace: string): string => `headcount:socket.io:emit:${namespace}`;

/** Served by each server that accepts the batches of old emitters, but is not old itself. */
export const upgradedRequestName = (namespace: string): string => `headcount:socket.io:upgraded:${namespace}`;
