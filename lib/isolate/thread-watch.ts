/** Finds out from the application's thread whether the node's thread still handles its messages. */
export class ThreadWatch {
  /** True from `suspect` until the thread has caught up. More calls would only pile up meanwhile. */
  isSilent = false;
  private unanswered = 0;

  constructor(private readonly postProbe: () => void) {}

  /** Called when a call is given up without an answer. */
  suspect(): void {
    this.isSilent = true;
    this.probe();
  }

  handleAnswer(): void {
    if (--this.unanswered === 0) this.isSilent = false;
  }

  private probe(): void {
    this.unanswered += 1;
    this.postProbe();
  }
}
