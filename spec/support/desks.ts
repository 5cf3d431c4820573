export type Desks = Readonly<Record<string, string>>;
export type Booking = readonly [user: string, desk: string];

/** A reducer with a rule that invites an edit: each user may book `limit` desks. */
export const booking =
  (limit: number) =>
  (desks: Desks, [user, desk]: Booking): Desks => {
    if (desk in desks) throw new Error("taken");
    if (Object.values(desks).filter((each) => each === user).length >= limit) throw new Error("too many");
    return { ...desks, [desk]: user };
  };

/** With a limit of 1, these give `BOOKED`. With a limit of 2, they give `REWRITTEN`. */
export const BOOKINGS: readonly Booking[] = [
  ["ann", "d1"],
  ["ann", "d2"],
  ["bob", "d2"],
];
export const BOOKED = { d1: "ann", d2: "bob" };
export const REWRITTEN = { d1: "ann", d2: "ann" };
