# shellcheck shell=bash
# Sourced by .ci/run and tests/system/run, from the repository's root. Runs named steps, and ends with their times and
# failures. A failed step does not stop the others, so that one run reports every failure.
#
# If one such script calls another, they share one folder of logs, and only the outer one reports.

set -o pipefail

stop_process_tree() {
  local children child
  children="$(pgrep -P "$1")" || true
  kill "$1" 2>/dev/null || true
  for child in $children; do stop_process_tree "$child"; done
}

stop_background_steps() {
  local job
  for job in $(jobs -p); do stop_process_tree "$job"; done
}

if [[ -n "${HOOKGATE_STEP_LOGS:-}" ]]; then
  is_outermost=false
  trap stop_background_steps EXIT
else
  is_outermost=true
  HOOKGATE_STEP_LOGS="$(mktemp -d)"
  export HOOKGATE_STEP_LOGS
  trap 'stop_background_steps; rm -rf "$HOOKGATE_STEP_LOGS"' EXIT
fi

# `step NAME COMMAND...` runs a program or a function. A function sees only exported variables.
# Steps may run side by side, so each line of output begins with the step's name.
step() {
  local name="$1" outcome=passed began="$SECONDS"
  shift
  echo "==> $name"
  if ! python3 -B tools/steps/measure.py "$HOOKGATE_STEP_LOGS/times" "$name" \
    bash -euo pipefail -c "$(declare -f); \"\$@\"" "$name" "$@" </dev/null 2>&1 |
    tee "$HOOKGATE_STEP_LOGS/$name.log" | sed --unbuffered "s/^/[$name] /"; then
    outcome=FAILED
    record_failure "$name"
  fi
  echo "==> $name $outcome after $((SECONDS - began)) s"
}

record_failure() {
  touch "$HOOKGATE_STEP_LOGS/$1.log"
  echo "$1" >>"$HOOKGATE_STEP_LOGS/failed"
}

any_step_failed() {
  [[ -s "$HOOKGATE_STEP_LOGS/failed" ]]
}

# The output is long, so its end repeats which tests failed.
list_failures() {
  local name log
  while read -r name; do
    log="$HOOKGATE_STEP_LOGS/$name.log"
    printf '\nFAILED: %s\n' "$name"
    grep --max-count=5 --after-context=2 "^thread '.* panicked at " "$log" | cut -c -300 || true
    { grep -E '^(test .* FAILED|FAILED|error|✖ )' "$log" || tail -n 20 "$log"; } | cut -c -300
  done <"$HOOKGATE_STEP_LOGS/failed"
}

# Waits for the steps in the background. The outermost script then reports, and fails if any step has failed.
finish() {
  wait
  "$is_outermost" || return 0

  echo
  python3 -B tools/steps/report.py "$HOOKGATE_STEP_LOGS"
  if any_step_failed; then
    list_failures
    return 1
  fi
  printf '\nAll steps passed.\n'
}

exit_if_any_failed() {
  any_step_failed || return 0
  finish
  exit 1
}
