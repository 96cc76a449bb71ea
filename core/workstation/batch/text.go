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

// buildOrder returns the order for one machine, in a form that its agent understands.
func buildOrder(po *PendingOrder, round int, now time.Time) *wire.Order {
	work := po.workWithLabelWindow()
	o := work.BaseOrder(po.job.SecretInputs.Env, po.job.SecretInputs.Stdin, now)
	o.ID = orderspec.OrderIDForRound(po.job.FirstRoundOrderID, round)
	o.Machine = po.ID
	o.Audience = po.audienceKey.Audience
	o.Recipient = po.audienceKey.EncryptionKey
	o.InTurn = work.InTurn && !po.agent.PredatesBatches // an older agent does not know the field, so only the plane enforces the sequence
	o.Each = po.perMachineFile
	if po.agent.PredatesBatches && len(o.Script) > 0 {
		o.Argv = StdinScriptCommand(work.Script, work.Argv)
		o.Input = work.Script
		o.Script = nil
	}

	return o
}

// SampleOrder returns a stand-in order for the job, for checking against a key's limits (see orderspec.Work.SampleOrder).
func (j *Job) SampleOrder(now time.Time) *wire.Order {
	o := j.Work.SampleOrder(j.SecretInputs.Env, j.SecretInputs.Stdin, now)
	o.ID = j.FirstRoundOrderID
	return o
}

// scriptWrapper saves its standard input to a private file, and runs that file with an interpreter (%s). The traps
// remove the file even if the command is terminated by a timeout.
const scriptWrapper = `f=$(mktemp) || exit 126; trap 'rm -f "$f"' EXIT; trap 'exit 143' TERM; cat >"$f" || exit 126; %s "$f" "$@" </dev/null`

// IsStdinScriptWrapper reports whether a shell script is the one with which an older agent runs a --script.
func IsStdinScriptWrapper(script string) bool {
	start, end, _ := strings.Cut(scriptWrapper, "%s")
	return strings.HasPrefix(script, start) && strings.HasSuffix(script, end)
}

// StdinScriptCommand returns a command that reads a script from standard input and runs it. It is used by fleet exec, and
// for agents that are too old for wire.Order.Script. argv holds the script's name and arguments.
//
// The command calls the script's interpreter explicitly, because the temporary directory may be mounted noexec.
func StdinScriptCommand(script []byte, argv []wire.Exact) []wire.Exact {
	var quoted []string
	for _, word := range shebangArgv(script) {
		quoted = append(quoted, "'"+strings.ReplaceAll(word, "'", `'\''`)+"'")
	}
	wrapper := fmt.Sprintf(scriptWrapper, strings.Join(quoted, " "))
	return slices.Concat([]wire.Exact{"sh", "-c", wire.Exact(wrapper)}, argv)
}

// shebangArgv returns the program in a script's #! line, or sh. As on Linux, the rest of the line is one argument.
func shebangArgv(script []byte) []string {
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
