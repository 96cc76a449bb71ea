package batch

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// orderFor returns the order for one machine, in a form that its agent understands.
func orderFor(a *Addressee, round int, now time.Time) *wire.Order {
	work := a.work()
	o := work.Order(a.job.Values.Env, a.job.Values.Input, now)
	o.ID = orderspec.OrderID(a.job.FirstOrder, round)
	o.Machine = a.ID
	o.Audience = a.address.Audience
	o.Recipient = a.address.Recipient
	o.InTurn = work.InTurn && !a.older // the plane alone keeps the sequence for an older agent
	o.Each = a.each
	if a.older && len(o.Script) > 0 {
		o.Argv = WrappedScript(work.Script, work.Argv)
		o.Input = work.Script
		o.Script = nil
	}
	return o
}

// Sample is orderspec.Work.Sample with the job's values.
func (j *Job) Sample(now time.Time) *wire.Order {
	o := j.Work.Sample(j.Values.Env, j.Values.Input, now)
	o.ID = j.FirstOrder
	return o
}

// scriptWrapper saves its standard input in a private file, and runs that file with an interpreter (%s). The traps
// remove the file, also after a time limit.
const scriptWrapper = `f=$(mktemp) || exit 126; trap 'rm -f "$f"' EXIT; trap 'exit 143' TERM; cat >"$f" || exit 126; %s "$f" "$@" </dev/null`

// IsScriptWrapper reports whether a shell script is the one with which an older agent runs a --script.
func IsScriptWrapper(script string) bool {
	start, end, _ := strings.Cut(scriptWrapper, "%s")
	return strings.HasPrefix(script, start) && strings.HasSuffix(script, end)
}

// WrappedScript returns the command that runs a script from its standard input, for fleet exec and for an agent that does not
// know wire.Order.Script. argv has the script's name and arguments. The command names the interpreter itself, because the
// temporary directory may not allow programs.
func WrappedScript(script []byte, argv []wire.Exact) []wire.Exact {
	var quoted []string
	for _, word := range interpreter(script) {
		quoted = append(quoted, "'"+strings.ReplaceAll(word, "'", `'\''`)+"'")
	}
	wrapper := fmt.Sprintf(scriptWrapper, strings.Join(quoted, " "))
	return slices.Concat([]wire.Exact{"sh", "-c", wire.Exact(wrapper)}, argv)
}

// interpreter returns the program in a script's #! line, or sh. As on Linux, the rest of the line is one argument.
func interpreter(script []byte) []string {
	first, _, _ := bytes.Cut(script, []byte("\n"))
	line, named := strings.CutPrefix(string(first), "#!")
	line = strings.Trim(line, " \t")
	if !named || line == "" {
		return []string{"sh"}
	}
	end := strings.IndexAny(line, " \t")
	if end < 0 {
		return []string{line}
	}
	return []string{line[:end], strings.TrimLeft(line[end:], " \t")}
}
