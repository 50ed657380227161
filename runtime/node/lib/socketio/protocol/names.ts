// The names of the adapter's keys, topics and requests.

/** The application of a server without the option `key`. */
export const DEFAULT_APPLICATION = "socket.io";

/** Returns the application that an option names. As in socket.io-redis, an empty value means the default one. */
export const applicationOf = (name: string | number | undefined): string => (name ? String(name) : DEFAULT_APPLICATION);

/** The hash with the application and the run of each server of a namespace. The number is the version of its values. */
export const recordsKey = (namespace: string): string => `headcount:socket.io:records:1:${namespace}`;

/** The topic on which the servers of a node receive from the servers that list them. */
export const nodeTopic = (node: string): string => `headcount:socket.io:node:${node}`;

/** The topic on which a server receives from the servers that do not list it. */
export const inboxTopic = (namespace: string, server: string): string => `headcount:socket.io:${namespace}:${server}`;

/** The topic on which emitters send to all servers of an application, if none of them can accept a batch now. */
export const emitterTopic = (application: string, namespace: string): string =>
  `headcount:socket.io:emitted:${JSON.stringify(application)}${namespace}`;

/** The request with which an emitter asks one server of an application to execute a batch of commands. */
export const batchRequestName = (application: string, namespace: string): string =>
  `headcount:socket.io:commands:${JSON.stringify(application)}${namespace}`;

/** The request with which an emitter asks whether a namespace has servers outside the default application. */
export const keyedRequestName = (namespace: string): string => `headcount:socket.io:keyed:${namespace}`;
