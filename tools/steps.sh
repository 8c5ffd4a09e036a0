# shellcheck shell=bash
# Sourced by .ci/run and tests/system/run. Runs steps in the foreground or the background, and remembers which ones failed,
# so that one run reports every failure.

logs="$(mktemp -d)"
failed=()
declare -A background

stop_process_tree() {
  local children child
  children="$(pgrep -P "$1")" || true
  kill "$1" 2>/dev/null || true
  for child in $children; do stop_process_tree "$child"; done
}

clean_up() {
  local job
  for job in $(jobs -p); do stop_process_tree "$job"; done
  rm -rf "$logs"
}
trap clean_up EXIT

step() {
  printf '\n==> [%4ds] %s\n' "$SECONDS" "$*"
}

# Runs a command in the foreground.
run() {
  step "$*"
  "$@" </dev/null || failed+=("$*")
}

# `start NAME COMMAND...` runs a command in the background.
start() {
  "${@:2}" </dev/null >"$logs/$1" 2>&1 &
  background[$1]=$!
}

# `finish NAME` waits for a background command and shows its output.
finish() {
  wait "${background[$1]}" || failed+=("$1")
  unset "background[$1]"
  step "$1"
  cat "$logs/$1"
}

exit_if_any_failed() {
  ((${#failed[@]} > 0)) || return 0
  printf '\nFAILED: %s' "${failed[@]}" >&2
  echo >&2
  exit 1
}
