// Prints one line for each check, and at the end how many passed.
export class Checks {
  passed = 0;
  failed = 0;

  // If `holds` throws, the check fails. Official verifiers throw to reject a request.
  async that(sentence, holds) {
    try {
      if (await holds()) {
        this.passed += 1;
        console.log(`ok      ${sentence}`);
        return;
      }
      console.log(`FAILED  ${sentence}`);
    } catch (error) {
      console.log(`FAILED  ${sentence}: ${error.message}`);
    }
    this.failed += 1;
  }

  broke(what, error) {
    this.failed += 1;
    console.log(`FAILED  ${what}: ${error.stack}`);
  }

  // Prints the totals and returns the exit code. A run without any checks counts as failed.
  close() {
    console.log(`\n${this.passed} passed, ${this.failed} failed`);
    return this.failed === 0 && this.passed > 0 ? 0 : 1;
  }
}
