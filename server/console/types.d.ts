// The types that JSDoc comments name. Those of the API are made from openapi.json by
// `npm run check`, so the console cannot read a member that no answer has. The console is served
// by the node that it calls, so its open lists are typed as closed ones.

type Schemas = import("./node_modules/.openapi.js").components["schemas"];

type Cluster = Schemas["Cluster"];
type ClusterNode = Schemas["Node"];
type Config = Schemas["Config"];
type Group = Schemas["Group"];
type NewPromotion = Schemas["NewPromotion"];
type Order = Schemas["Order"];
type Permission = Schemas["Token"]["permissions"][number];
type Preview = Schemas["Sheet"];
type Promotion = Schemas["Promotion"];
type Timeline = Schemas["Timeline"];

/** What a promotion is given, or a part of that. */
type Terms = Partial<NewPromotion>;

/** A promotion as its form edits it. `hasOriginalPrice` also holds while both prices are equal. */
type Editable = Promotion & { hasOriginalPrice: boolean };

/** Terms that are seldom meant. */
type Doubt = Schemas["SheetWarning"];

type Maybe<T> = T | null | undefined;

/** A moment: RFC 3339, or milliseconds since 1970. */
type Moment = string | number;

/** What an element may hold. Lists are flattened, and what is null or false is left out. */
type Child = Maybe<Node | string | false> | Child[];

/** The view, and what it is asked to show. */
type Place = { view: string } & Partial<Record<string, string>>;

/** Parameters of an address or a request. Empty ones are left out, and a list repeats its parameter. */
type Query = Record<string, Maybe<string | number | boolean | string[]>>;

interface View {
  /** The permission without which the view is not offered. */
  needs: Permission;
  title(place: Place): string;
  load(place: Place, signal: AbortSignal): Promise<unknown>;
  show(loaded: unknown, place: Place): Child;
}

/** What a view's `load` has found. */
type Loaded<Load extends View["load"]> = Awaited<ReturnType<Load>>;

/** A field of a dialog. It has the name of the API's member, so that a refusal finds it. */
interface Field {
  name: string;
  label: string;
  /** Stands below it. A function is asked again whenever the field changes. */
  hint?: string | ((value: string) => string);
  /** Makes it a choice: labels by value. */
  options?: Record<string, string>;
  /** Makes it a number, which parts/numbers.js reads. */
  number?: "whole" | "decimal" | "amount";
  /** The lowest number. The default is 0. */
  min?: number;
  /** The highest number, or the latest date. */
  max?: number | string;
  [attribute: string]: unknown;
}

/** An entry in the table of promotion fields. */
interface PromotionField {
  name: Schemas["SheetField"];
  /** Where a promotion has the value, such as `limits.per_pin`. */
  path: string;
  input: "number" | "duration" | "key_limits" | "checkbox" | "other";
  /** Whether a spreadsheet can state a unit or a time zone for it. */
  hasUnit: boolean;
  min?: number;
  max?: number;
}

interface Fieldset {
  legend: string;
  fields: Field[];
  /** It is seldom needed, and shown when its legend is pressed. */
  folded?: boolean;
  /** A folded fieldset starts unfolded. */
  open?: boolean;
}

/** What fields hold, by name. A box that is not ticked holds the empty text. */
type Values = Record<string, string>;

/** What a dialog acts on. Somebody else may change it while the dialog is open. */
interface Subject<State> {
  /** The state that the page shows. Without it, the dialog first reads the state. */
  shown?: State;
  /** Throws if the action no longer applies. It gets the state that the dialog shows, if there is one yet. */
  read(shown?: State): Promise<State>;
  /** Identifies it, above the dialog's text. */
  name?(state: State): Child;
  /** What must be as it was shown, or else the dialog asks again. It is compared as JSON. */
  essence(state: State, values: Values): unknown;
}

/** A part of a dialog's text that takes long to read. The action does not wait for it, and its button does not move. */
interface Remark {
  /** The text while it is read. */
  pending: string;
  /** The text if it cannot be read. */
  failed: string;
  read(signal: AbortSignal): Promise<Child[]>;
}

/** A warning that needs a confirmation, or a field that is shown with the warnings. */
type Question = string | Node | Field;

interface WindowEventMap {
  /** Something was changed; the text says what. */
  done: CustomEvent<string>;
}
