export type * from "./api.js";
export { Client, type ClientOptions } from "./client.js";
export { ApiError, OutcomeUnknownError, QiangError, UnavailableError } from "./errors.js";
export type { ChangeFeed, FeedOptions, FeedPosition } from "./feed.js";
export type { SalesView } from "./sales-view.js";
