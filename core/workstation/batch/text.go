package batch

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// FirstOrderID returns the ID of the first orders of a batch whose ID a person chose. It differs from person to person, so
// that two batches with the same ID can reach the same machine.
func FirstOrderID(batch, person string) string {
	sum := sha256.Sum256([]byte(person))
	return withSuffix(batch, fmt.Sprintf(".%x", sum[:3]))
}

// OrderID returns the ID of the orders of one round.
func OrderID(first string, round int) string {
	if round == 0 {
		return first
	}
	return withSuffix(first, fmt.Sprintf(".r%d", round))
}

// withSuffix returns a valid order ID that ends in the suffix. If the result would be too long, a digest replaces the
// end of id, so that different IDs stay different.
func withSuffix(id, suffix string) string {
	if wire.IsOrderID(id + suffix) {
		return id + suffix
	}
	sum := sha256.Sum256([]byte(id))
	return fmt.Sprintf("%.32s-%x%s", id, sum[:4], suffix)
}

// orderFor returns the order for one machine, in a form that its agent understands.
func orderFor(a *Addressee, round int, now time.Time) *wire.Order {
	work := a.work()
	o := &wire.Order{
		Schema:     wire.SchemaOrderText,
		ID:         OrderID(a.job.FirstOrder, round),
		Machine:    a.ID,
		Audience:   a.address.Audience,
		Recipient:  a.address.Recipient,
		Argv:       work.Argv,
		Env:        a.job.Values.Env,
		Input:      a.job.Values.Input,
		Workspace:  work.Workspace,
		Dir:        work.Dir,
		TimeoutS:   work.TimeoutS,
		Replaces:   work.Replaces,
		Alone:      work.Alone,
		Script:     work.Script,
		InTurn:     work.InTurn && !a.older, // the plane alone keeps the sequence for an older agent
		Repair:     work.Repair,
		Phases:     work.Phases,
		Window:     work.Window,
		Release:    work.Release,
		GuardFiles: work.GuardFiles,
		Each:       a.each,
		SignedAt:   wire.HashedTime{Time: now},
		NotBefore:  wire.HashedTime{Time: work.NotBefore.UTC().Truncate(time.Millisecond)},
		ExpiresAt:  wire.HashedTime{Time: now.Add(work.Life)},
	}
	if !work.Until.IsZero() {
		o.ExpiresAt.Time = work.Until.UTC().Truncate(time.Millisecond)
	}
	if a.older && len(o.Script) > 0 {
		o.Argv = WrappedScript(work.Script, work.Argv)
		o.Input = work.Script
		o.Script = nil
	}
	return o
}

// Sample returns an order that has the parts of a job by which the limits of a key judge it. It is for no machine.
func (j *Job) Sample(now time.Time) *wire.Order {
	o := orderFor(&Addressee{job: j}, 0, now)
	if j.Work.Each != "" {
		o.Each = &wire.OrderEach{Name: j.Work.Each}
	}
	if j.carriesFiles() {
		o.Depot = &wire.OrderDepot{Fetch: j.Work.Fetch}
	}
	if len(j.Work.Files) > 0 {
		o.Depot.Files = &wire.OrderFiles{SHA256: j.Work.FilesSHA256}
	}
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
