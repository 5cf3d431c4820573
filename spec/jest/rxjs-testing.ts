/** Replaces `rxjs/testing`. A `TestScheduler` works only with its own copy of RxJS, and tests use the bundled copy. */
export const { TestScheduler } = jest.requireActual<{ testing: { TestScheduler: unknown } }>("rxjs").testing;
