package fanout

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// Pace holds the flags that control how a command proceeds through its machines.
type Pace struct {
	DryRun bool
	// Parallel is the number of machines on which the command works at once.
	Parallel int
	// MaxFailed is the number of failures after which the command starts on no further machine. 0 means no limit.
	MaxFailed int
	// CanaryCount is the number of machines that must succeed before any other one starts. A failure among them ends the
	// command.
	CanaryCount int
	// ParallelGiven and MaxFailedGiven are true if the command line sets the flag. The configuration does not count.
	ParallelGiven, MaxFailedGiven bool
	// ParallelFlag and CanaryFlag are the values of the flags. They replace Parallel and CanaryCount as soon as the number of
	// machines is known.
	ParallelFlag, CanaryFlag command.CountOrPercent
}

// resolvePercentages turns the shares into numbers. Further calls change nothing.
func (p *Pace) resolvePercentages(machines int) {
	p.Parallel = cmp.Or(p.ParallelFlag.Of(machines), p.Parallel)
	p.CanaryCount = cmp.Or(p.CanaryFlag.Of(machines), p.CanaryCount)
	p.ParallelFlag, p.CanaryFlag = command.CountOrPercent{}, command.CountOrPercent{}
}

func (p Pace) check(allAtOnce bool) error {
	hasNoSlot := !allAtOnce && cmp.Or(p.ParallelFlag.N, p.Parallel) < 1
	if hasNoSlot || p.MaxFailed < 0 {
		return fault.Usagef("--parallel must be at least 1, and --max-failed at least 0")
	}
	return nil
}

// options holds the values of CommandSpec.Flags, except for the filter.
type options struct {
	all           bool
	yes           bool
	onlyLinked    bool
	ignoreMissing bool
	Pace
}

// ManyMachinesTopic is the subject under which the help lists the flags that select machines and pace the work.
const ManyMachinesTopic = "many machines"

// Flags returns the flags of a command that can run on many machines. ParseSelection reads them.
func (s CommandSpec) Flags() command.Flags {
	return FilterFlags().With(s.nonFilterFlags(new(options))...).InHelpSection(ManyMachinesTopic)
}

func (s CommandSpec) nonFilterFlags(o *options) command.Flags {
	flags := command.Flags{allFlag(&o.all)}
	if s.NeedsSSHLink {
		flags = append(flags, command.Bool(&o.onlyLinked, "reachable", "skip machines that have no link"))
	}

	if s.Destructive {
		flags = append(flags, command.Bool(&o.yes, "yes", "confirm the command when you use a selector or --all"))
		flags = append(flags, command.Bool(&o.ignoreMissing, "ignore-missing", "skip machines that do not exist, so that the command is safe to rerun"))
	} else {
		flags = append(flags, ignoreMissingFlag(&o.ignoreMissing)...)
	}

	flags = append(flags, command.Bool(&o.DryRun, "dry-run", "only list the machines"))
	if s.PacedByPlane {
		return flags
	}
	if s.StartsAllAtOnce {
		return append(flags, command.Int(&o.MaxFailed, "max-failed", 0, "stop after `N` failures; 0 means no limit").TrackSetOutsideConfig(&o.MaxFailedGiven))
	}

	return append(flags,
		command.NumberOrPercent(&o.ParallelFlag, "parallel", DefaultParallel,
			"work on `N` machines at a time, or on N% of them").TrackSetOutsideConfig(&o.ParallelGiven),
		command.Int(&o.MaxFailed, "max-failed", 0, "skip the remaining machines after `N` failures; 0 means no limit").TrackSetOutsideConfig(&o.MaxFailedGiven))
}

// IgnoreMissingFlag returns --ignore-missing, for a command that has no CommandSpec. HasIgnoreMissingFlag reads it.
func IgnoreMissingFlag() command.Flags { return ignoreMissingFlag(new(bool)) }

func ignoreMissingFlag(into *bool) command.Flags {
	return command.Flags{command.Bool(into, "ignore-missing", "accept an empty selection, and labels and --except patterns that match nothing")}.ListedInTopic()
}

// HasIgnoreMissingFlag reports whether the command line has --ignore-missing.
func HasIgnoreMissingFlag(c *command.Call) (ignores bool) {
	c.Bind(ignoreMissingFlag(&ignores))
	return ignores
}

// QuietFlag returns -q. It is for Selection.Quiet or Reporter.SetQuiet.
func QuietFlag(into *bool) command.Flag {
	return command.Bool(into, "quiet", "print a summary only if a machine fails; useful under cron").Alias("q")
}

func allFlag(into *bool) command.Flag { return command.Bool(into, "all", "select every machine") }

// SelectionFlags returns the flags that select machines instead of a MACHINE argument.
func SelectionFlags() command.Flags { return FilterFlags().With(allFlag(new(bool))) }

// FilterFlags returns the flags that select machines by labels, facts or state. FilterFromFlags reads them.
func FilterFlags() command.Flags { return new(filterOptions).flags() }

// filterOptions holds the values of FilterFlags.
type filterOptions struct {
	labelSelectors, facts, except                                []string
	owner, presence, lifecycle, readiness, blocker, agentVersion filterValue
	accepting, acceptingGiven                                    bool
}

// filterValue is the value of a flag that must not be empty if it is set.
type filterValue struct {
	text  string
	given bool
}

func (v *filterValue) flag(name, usage string) command.Flag {
	return command.String(&v.text, name, "", usage).TrackSet(&v.given)
}

// check rejects a value that is not one of the allowed words, if there are any. It also rejects an empty value, which
// may come from an unset shell variable and would select every machine.
func (v filterValue) check(name string, allowed ...string) error {
	switch {
	case !v.given:
	case allowed != nil && !slices.Contains(allowed, v.text):
		return fault.Usagef("--%s must be one of %s, not %q", name, strings.Join(allowed, ", "), v.text)
	case v.text == "":
		return fault.Usagef("--%s is empty", name).WithHint("give it a value, or use --all to select every machine")
	}
	return nil
}

func (o *filterOptions) flags() command.Flags {
	byLabels := command.Strings(&o.labelSelectors, "selector", "select by `LABELS`; more: fleet help selectors").Alias("l")
	others := command.Flags{
		command.Strings(&o.except, "except", "exclude `MACHINE`, which can be a range or a pattern"),
		command.Strings(&o.facts, "fact", "select by facts that machines report, `K=V` or K!=V"),
		o.owner.flag("owner", "select the machines owned by `PERSON`"),
		o.presence.flag("presence", "select by presence `STATE`: present, absent or never"),
		o.lifecycle.flag("lifecycle", "select by lifecycle `STATE`: running, stopped, unknown or never"),
		o.readiness.flag("readiness", "select by readiness `STATE`: ready, blocked or unknown"),
		o.blocker.flag("blocker", "select by blocker `CODE`"),
		o.agentVersion.flag("agent-version", "select by agent `VERSION`"),
		command.Bool(&o.accepting, "accepting", "select the machines that accept work").TrackSet(&o.acceptingGiven),
	}

	return append(command.Flags{byLabels}, others.ListedInTopic()...)
}

// FilterFromFlags builds a machine filter from the flags that FilterFlags defines.
func FilterFromFlags(c *command.Call) (wire.MachineFilter, error) {
	var o filterOptions
	c.Bind(o.flags())
	selector := filterValue{text: strings.Join(o.labelSelectors, ","), given: len(o.labelSelectors) > 0} // repeated -l flags are combined with AND
	facts := filterValue{text: strings.Join(o.facts, "\n"), given: len(o.facts) > 0}

	f := wire.MachineFilter{
		FactConditions: facts.text,
		LabelSelector:  selector.text,
		Owner:          o.owner.text,
		Presence:       o.presence.text,
		Lifecycle:      o.lifecycle.text,
		Readiness:      o.readiness.text,
		Blocker:        o.blocker.text,
		AgentVersion:   o.agentVersion.text,
	}

	if o.acceptingGiven {
		f.Accepting = &o.accepting
	}

	err := cmp.Or(
		selector.check("selector"),
		facts.check("fact"),
		o.presence.check("presence", wire.Present, wire.Absent, wire.Never),
		o.lifecycle.check("lifecycle", wire.LifecycleRunning, wire.LifecycleStopped, wire.LifecycleUnknown, wire.LifecycleNever),
		o.readiness.check("readiness", wire.Ready, wire.Blocked, wire.ReadinessUnknown),
		o.owner.check("owner"),
		o.blocker.check("blocker"),
		o.agentVersion.check("agent-version"),
	)
	if err != nil {
		return f, err
	}

	plain, _, err := wire.SplitLabelSets(f.LabelSelector)
	if err == nil {
		_, err = wire.ParseSelector(plain)
	}
	if err != nil {
		return f, fault.Usagef("--selector: %s", err)
	}

	var except MachineArgs
	for _, set := range o.except {
		if err := except.expandAndAdd(set); err != nil {
			return f, fmt.Errorf("--except: %w", err)
		}
	}

	f.ExceptNames = strings.Join(slices.Concat(except.ExactNames, except.Patterns), " ")
	if _, err := wire.ParseFactConditions(f.FactConditions); err != nil {
		return f, fault.Usagef("--fact: %s", err)
	}

	return f, nil
}

// WarnIfSelectingByFacts warns a person who is about to change the machines that a filter selects by their facts (R44).
func WarnIfSelectingByFacts(c *command.Call, f wire.MachineFilter) {
	if f.FactConditions != "" {
		c.Notef("this selection is based on facts, which machines report themselves and can fake; only users can set labels")
	}
}
