import { DirectoryLock } from "../../../lib/node/storage/file/directory.js";
import { useFakeTimers } from "../../support/fake-timers.js";
import { simulateLife } from "./simulation/simulate.js";

afterEach(() => {
  jest.restoreAllMocks();
  jest.useRealTimers();
});

test("the simulated life of a service passes although the real disk takes a minute to close each directory", async () => {
  useFakeTimers();
  const { release } = DirectoryLock.prototype;
  const releases = jest.spyOn(DirectoryLock.prototype, "release").mockImplementation(function (this: DirectoryLock) {
    jest.advanceTimersByTime(60_000);
    return release.call(this);
  });
  expect((await simulateLife(731550660)).failure).toBeNull();
  expect(releases).toHaveBeenCalled();
});
