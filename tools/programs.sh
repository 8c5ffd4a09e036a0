# shellcheck shell=bash
# Sourced by the scripts that need a program in a fixed version. They call it from the repository's root.

# `provide NAME VERSION` puts that version on the PATH. It takes the machine's own, or else conda-forge's build, which
# it keeps in the build folder. Without micromamba it runs the caller's function `fallback NAME VERSION PREFIX`.
provide() {
  local name="$1" version="$2" prefix
  prefix="$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}/tools/$name-$version")"
  PATH="$prefix/bin:$PATH"
  [[ "$("$name" --version 2>/dev/null)" != *"$version"* ]] || return 0
  if command -v micromamba >/dev/null &&
    micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge "$name=$version" </dev/null; then
    hash -r
  else
    fallback "$name" "$version" "$prefix" </dev/null
  fi
}
