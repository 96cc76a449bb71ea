# Completion of PROGRAM for bash. PROGRAM quotes the candidates, and this script never expands them.
# shellcheck shell=bash
_PROGRAM() {
  local kind line
  COMPREPLY=()
  {
    read -r kind
    while IFS= read -r line; do COMPREPLY+=("$line"); done
  } < <(command PROGRAM __complete bash "${COMP_LINE:0:COMP_POINT}" "$2" </dev/null 2>/dev/null)
  # bash 3 has no compopt.
  if [[ $kind == files ]]; then
    compopt -o default 2>/dev/null
  elif [[ ${COMPREPLY[0]-} == *[/:=] ]]; then
    compopt -o nospace 2>/dev/null
  fi
  return 0
}
complete -F _PROGRAM PROGRAM
