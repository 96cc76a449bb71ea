package batch

import (
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// argList is a part of a command line.
type argList []string

// add appends the flag once for each value that is not empty.
func (w *argList) add(flag string, values ...string) {
	for _, value := range values {
		if value != "" {
			*w = append(*w, flag, value)
		}
	}
}

func (w *argList) addExact(flag string, values ...wire.Exact) {
	for _, value := range values {
		w.add(flag, string(value))
	}
}

func (w *argList) addIf(set bool, given ...string) {
	if set {
		*w = append(*w, given...)
	}
}

func (w *argList) addSeconds(flag string, seconds int64) {
	w.addIf(seconds > 0, flag, (time.Duration(seconds) * time.Second).String())
}

// optionArgs reconstructs a submission's fleet run flags, for wire.BatchRecord.OptionFlags.
func optionArgs(s *Submission) []string {
	var w argList
	work := s.Work
	if r := work.Release; r != nil {
		w.add("--release", r.Name+"="+r.Version)
	}

	for _, name := range work.Files {
		w.add("--file", name.String())
	}

	w.addExact("--each", work.Each)
	w.addExact("--fetch", work.Fetch...)
	w.add("--env", s.Variables...)
	w.addIf(len(s.InputDigest) > 0, "-i")
	w.add("--workspace", work.Workspace)
	w.add("--dir", work.Dir)
	w.addSeconds("--timeout", work.TimeoutS)
	w.add("--replaces", work.Replaces)
	w.addIf(work.Alone, "--alone")
	w.addIf(work.Repair, "--repair")
	if phases := work.Phases; phases != nil {
		for _, script := range scriptsOf(orderspec.Work{Phases: phases}) {
			w.addExact("--"+script.Phase, script.Name)
		}
		w.addSeconds("--within", phases.WithinS)
		w.addSeconds("--soak", phases.SoakS)
		w.addIf(phases.Reboot, "--reboot")
	}

	w.addIf(!work.Window.IsZero(), "--window", work.Window.String())
	w.addIf(!work.NotBefore.IsZero(), "--not-before", work.NotBefore.UTC().Format(time.RFC3339))
	w.addIf(!work.Until.IsZero(), "--expires", work.Until.UTC().Format(time.RFC3339))
	w.addIf(work.Until.IsZero() && work.Lifetime != orderspec.DefaultExpiry, "--expires", work.Lifetime.Round(time.Second).String())
	return w
}

// selectorArgs reconstructs the command-line arguments that selected the machines, for wire.BatchRecord.SelectorFlags.
func selectorArgs(f *wire.MachineFilter) []string {
	if f == nil {
		return nil
	}

	w := argList(strings.Fields(f.MatchNameOrID + " " + f.Names))
	w.add("-l", f.LabelSelector)
	w.add("--fact", strings.Split(f.FactConditions, "\n")...)
	w.add("--release", strings.Split(f.ReleaseConditions, "\n")...)
	w.add("--owner", f.Owner)
	w.add("--presence", f.Presence)
	w.add("--lifecycle", f.Lifecycle)
	w.add("--readiness", f.Readiness)
	w.add("--blocker", f.Blocker)
	w.add("--agent-version", f.AgentVersion)
	if f.Accepting != nil {
		w = append(w, "--accepting="+strconv.FormatBool(*f.Accepting))
	}

	w.addIf(len(w) == 0, "--all")
	w.add("--except", strings.Fields(f.ExceptNames)...)
	return w
}

// scriptsOf returns the main, verify and undo scripts, for wire.BatchRecord.Scripts.
func scriptsOf(work orderspec.Work) (scripts []wire.RecordedScript) {
	add := func(phase string, s *wire.OrderScript) {
		if s != nil {
			scripts = append(scripts, wire.RecordedScript{Phase: phase, Name: s.Name, Text: wire.Exact(s.Content)})
		}
	}

	if len(work.Script) > 0 {
		add(wire.PhaseScript, &wire.OrderScript{Name: work.Argv[0], Content: work.Script})
	}

	if work.Phases != nil {
		add(wire.PhaseVerify, work.Phases.Verify)
		add(wire.PhaseUndo, work.Phases.Undo)
	}

	return scripts
}
