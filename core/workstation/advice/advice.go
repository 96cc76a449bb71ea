package advice

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/release/planner"
	"fleet.example/fleet/core/workstation/staleimages"
)

// Item is one thing that needs attention.
type Item struct {
	Kind     string        `json:"kind"`               // the kind of problem, as in wire.Notification.ProblemKind
	Problem  string        `json:"problem"`            // the problem, in words
	Machines []string      `json:"machines,omitempty"` // the plane names only the first few
	Steps    []remedy.Step `json:"steps"`              // what you can do about it
}

// Facts is the input from which the advice is derived. Parts that the caller may not read are empty.
type Facts struct {
	Now          time.Time
	ClockSkewErr error // see planeclient.Client.DetectClockSkew
	Caller       Caller
	Overview     wire.Overview
	// ProblemMachines holds the machines that the overview reports problems with, keyed by ID, and also by name if that is
	// unique.
	ProblemMachines map[string]wire.Machine
	SSHHostByID     map[string]string // the SSH destinations of those machines, by ID
	// OpenOrdersByMachine holds the unfinished orders of a few stuck or absent machines, by machine ID, the latest first.
	OpenOrdersByMachine      map[string][]wire.OrderRecord
	RotationsByKind          map[string]wire.MaterialRotation // by the keys of Overview.Stragglers
	Tokens                   []wire.Token
	CanRelay                 bool // a built-in depot reaches the machines without a link
	HasDepot                 bool
	DepotUsage               *depot.Usage
	DepotUsageErr            error
	BackupCopy               *BackupCopy // nil unless this workstation keeps copies
	UnfinishedKeyChanges     []string    // the commands that continue them
	Team                     *Team       // nil without a team
	TeamMissingLocally       bool        // the machines follow a team that this workstation does not have
	Releases                 []planner.Summary
	ReleasesErr              error
	OutdatedImages           staleimages.Names
	OutdatedImageBuild       *localstate.ImageBuild // of the first outdated image, or nil
	PluginDrifts             []PluginDrift
	MachinesAwaitingApproval int
	PendingApprovals         map[string]localstate.Approval // see localstate.Admissions.PendingApprovals
}

// Items returns what needs attention, causes before their effects. The result is never nil.
func (f *Facts) Items() []Item {
	items := []Item{}
	for _, find := range []func() []Item{f.planeAndDepotItems, f.deletedButRestoredItems, f.teamItems, f.machineItems,
		f.allReleaseItems, f.orderItems, f.pluginItems, f.joinProblemItems, f.rotationItems} {
		items = append(items, find()...)
	}
	return items
}

func newItem(kind, problem string, steps ...remedy.Step) Item {
	return Item{Kind: kind, Problem: problem, Steps: steps}
}

// machinesItem returns the item for machines in a state, such as "2 silent: db, web".
func machinesItem(kind, state string, names []string, steps ...remedy.Step) Item {
	problem := fmt.Sprintf("%d %s: %s", len(names), state, summarizeNames(names, len(names)))
	return Item{kind, problem, names, steps}
}

// summarizeNames lists the first few of "count" names.
func summarizeNames(names []string, count int) string {
	names = firstFew(names)
	if count > len(names) {
		names = slices.Concat(names, []string{"…"})
	}
	return strings.Join(names, ", ")
}

func firstFew[T any](all []T) []T { return all[:min(len(all), wire.MaxOverviewNames)] }

func firstFewNames(machines []wire.MachineSortKey) (names []string) {
	for _, p := range firstFew(machines) {
		names = append(names, cmp.Or(p.Name, p.ID))
	}
	return names
}

// argOrMalformed returns a name or ID from the plane for use as an argument in a suggested command. The plane is not trusted, so
// a malformed value, such as --all, is replaced with a word that every command rejects.
func argOrMalformed(name string) string {
	if wire.CheckName(name) != nil && !wire.IsMachineID(name) && !wire.IsOrderID(name) {
		return "(malformed)"
	}
	return name
}

// appendSafeArgs appends names to the arguments of a command.
func appendSafeArgs(names []string, args ...string) []string {
	for _, name := range names {
		args = append(args, argOrMalformed(name))
	}
	return args
}

// Lines renders the item for a user. It does not escape control characters.
func (it Item) Lines() []string {
	lines := []string{it.Problem}
	for i, step := range it.Steps {
		if i == 0 && step.Text+step.WhoToAsk+step.Destroys == "" {
			lines[0] += "  " + step.Command
			continue
		}
		for _, line := range step.Lines() {
			lines = append(lines, "    "+line)
		}
	}
	return lines
}
