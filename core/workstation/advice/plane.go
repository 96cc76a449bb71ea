package advice

import (
	"fmt"
	"slices"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/alertkind"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/text/phrase"
)

// DepotWarnPercent is the percentage of the depot, or of one key's share of it, at which fleet warns that it is filling up.
const DepotWarnPercent = wire.DepotWarnPercent

// genericAlertItems returns the problems that alertkind.Kinds fully describes, with their text and steps.
func (f *Facts) genericAlertItems() (items []Item) {
	for _, kind := range alertkind.Kinds {
		teamKnowsMore := kind.Name == alertkind.KeyExpiring && f.Team != nil
		depotSaidMore := kind.Name == alertkind.DepotFull && f.depotReportsLowSpace()
		hasOwnItem := kind.MachineConcern != nil || kind.DescribedByClient
		if hasOwnItem || teamKnowsMore || depotSaidMore {
			continue
		}
		for _, p := range kind.FindProblems(&f.Overview, f.Now) {
			items = append(items, newItem(kind.Name, p.Summary, p.RemedySteps...))
		}
	}
	return items
}

// planeAndDepotItems returns what is wrong with the plane and the depot themselves.
func (f *Facts) planeAndDepotItems() (items []Item) {
	if f.ClockSkewErr != nil {
		items = append(items, newItem(planeclient.CodeClockWrong, f.ClockSkewErr.Error(), remedy.Fix("if this workstation's clock is wrong, correct it"),
			alertkind.PlaneHostStep(remedy.Fixes, "otherwise", "timedatectl set-ntp true")))
	}

	items = append(items, f.genericAlertItems()...)
	items = append(items, f.depotOutageItems()...)
	for _, line := range f.UnfinishedKeyChanges {
		items = append(items, newItem("keys_unfinished", "stolen or lost keys may still work, because their replacement is unfinished",
			remedy.Fix("to continue").WithCommandLine(line)))
	}

	items = append(items, f.backupCopyItems()...)
	items = append(items, f.depotSpaceItems()...)
	var tokens []Item // they come last, because every machine depends on a certificate
	for _, e := range f.Overview.Expiring {
		it := newItem("expiring", e.Summary(), f.renewalSteps(e)...)
		if e.Kind == wire.ExpiryToken {
			tokens = append(tokens, it)
		} else {
			items = append(items, it)
		}
	}

	return append(items, tokens...)
}

func (f *Facts) renewalSteps(e wire.Expiry) []remedy.Step {
	switch e.Kind {
	case wire.ExpiryToken:
		return f.tokenRenewalSteps(e.Name)
	case wire.ExpiryIntermediate:
		return []remedy.Step{
			alertkind.PlaneHostStep(remedy.Fixes, "in a directory that contains root.key, which the fleet account must be able to read",
				alertkind.RunAsPlanePrefix+"ca renew --root-key root.key && systemctl reload planed"),
			remedy.Inspect("if root.key is lost, replace the root first; see", "help", "rotate", "ca"),
		}
	case wire.ExpiryRoot:
		return []remedy.Step{
			alertkind.PlaneHostStep(remedy.Fixes, "create a new root certificate and distribute it to the machines", ""),
			remedy.Inspect("for instructions", "help", "rotate", "ca"),
		}
	}

	return []remedy.Step{alertkind.PlaneHostStep(remedy.Fixes, "after renewing the certificate file", "systemctl reload planed")}
}

func (f *Facts) tokenRenewalSteps(name string) (steps []remedy.Step) {
	index := func(name string) int {
		return slices.IndexFunc(f.Tokens, func(t wire.Token) bool { return t.Name == name })
	}
	i := index(name)
	if i < 0 || argOrMalformed(name) != name {
		return []remedy.Step{remedy.Fix("create a new token for the job").PerformedBy("the user who created the token")}
	}

	next := planeclient.SuccessorTokenName(f.Tokens[i])
	if index(next) < 0 {
		steps = append(steps, remedy.Step{Effect: remedy.Fixes, Text: "to create a new one", Command: planeclient.TokenRenewalCommand(f.Tokens[i])})
	}

	return append(steps, remedy.Remove("once the job has "+next+".token", "token", "rm", name).Destroying("the old token and its waiting orders"))
}

// joinProblemItems returns what keeps new machines from joining.
func (f *Facts) joinProblemItems() (items []Item) {
	who := f.Caller.fullMemberToAsk()
	if n := f.MachinesAwaitingApproval; n > 0 {
		items = append(items, newItem("waiting_copies", phrase.CountWithNoun(n, "machine waits", "machines wait")+" for approval",
			remedy.Fix("", "approve", "--waiting").PerformedBy(who)))
	}

	if names := f.OutdatedImages.Images; len(names) > 0 {
		name := argOrMalformed(names[0])
		build := remedy.Fix("add --arch unless its machines are amd64", "image", "build", name)
		if was := f.OutdatedImageBuild; was != nil {
			build = remedy.Fix("", "image", "build", name, "--os", was.OS, "--arch", was.Arch, "--out", was.OutFileName)
		}
		items = append(items, newItem("outdated_image",
			phrase.CountWithNoun(len(names), "outdated image", "outdated images")+": "+summarizeNames(names, len(names)),
			build.PerformedBy(who),
			remedy.Remove("if the image is no longer in use", "image", "retire", name).PerformedBy(who).
				Destroying("the ability to join for copies of the image that have not joined yet")))
	}

	if names := f.OutdatedImages.Admissions; len(names) > 0 {
		m := f.ProblemMachines[names[0]]
		step := remedy.Fix("to keep its labels, discard the old file and run", "admit", argOrMalformed(names[0]), "--replace")
		if _, isReplaced := m.Labels[naming.ReplacedByLabel]; isReplaced {
			step = remedy.Remove("another machine has replaced it", "delete", argOrMalformed(m.ID)).Destroying("its waiting orders and admission")
		}
		items = append(items, machinesItem("outdated_admission", "with an outdated admission", names, step.PerformedBy(who)))
	}

	return items
}

func (f *Facts) rotationItems() (items []Item) {
	for _, kind := range []string{wire.MaterialGate, wire.MaterialURL, wire.MaterialTrust} {
		if n := f.Overview.Stragglers[kind]; n > 0 {
			items = append(items, f.rotationItem(kind, n))
		}
	}

	if g := f.Overview.GateRefused; g != nil {
		items = append(items, newItem("gate_refused", phrase.CountWithNoun(int(g.Requests), "request", "requests")+" had a wrong gate token",
			remedy.Inspect("", "ls", "--presence", "absent"),
			remedy.Fix("wait a few minutes; your own machines fetch the current token automatically"),
			remedy.Fix("if this continues, find the device that runs a retired or outdated image, and switch it off or reflash it").PerformedBy(whoAtMachine)))
	}

	return items
}

func (f *Facts) rotationItem(kind string, behind int) Item {
	verb := phrase.RotateSubcommand(kind)
	status := remedy.Inspect("", "rotate", verb, "--status")
	if f.Caller.PlaneRole == wire.RoleLimited {
		status.WhoToAsk = f.Caller.planeOwnerToAsk()
	}

	it := newItem("rotation", "a rotation waits for "+phrase.CountWithNoun(behind, "machine", "machines"), status,
		remedy.Fix("wait; each machine switches at its next check-in"))
	var ids []string
	for _, s := range f.RotationsByKind[kind].Stragglers {
		isAwaitedOffline := !s.LeftBehind && s.Presence != wire.Present
		if s.Machine != "" && isAwaitedOffline && len(ids) < wire.MaxOverviewNames {
			ids = append(ids, s.Machine)
			it.Machines = append(it.Machines, phrase.MachineNameOrID(s.Name, s.Machine))
		}
	}

	if len(ids) == 0 {
		return it
	}

	leave := remedy.Accept("to finish without "+summarizeNames(it.Machines, len(ids)), appendSafeArgs(ids, "rotate", verb, "--leave")...).
		PerformedBy(f.Caller.planeOwnerToAsk())
	switch kind {
	case wire.MaterialTrust:
		leave.Text += " (they catch up later, unless you run planed ca renew first)"
	case wire.MaterialURL:
		leave.Effect = remedy.Removes
		leave.Destroys = "their ability to reconnect once the old URL no longer reaches the plane"
	}

	it.Steps = append(it.Steps, leave)
	return it
}

func (f *Facts) depotReportsLowSpace() bool {
	if f.DepotUsage == nil {
		return false
	}
	return f.DepotUsage.UsedPercent() >= DepotWarnPercent || f.DepotUsage.LowOnInodes
}

// depotSpaceItems returns an item for the depot, and for each share of it, that is nearly full.
func (f *Facts) depotSpaceItems() (items []Item) {
	if f.DepotUsage == nil {
		return nil
	}

	const raise = "raise MAX_GIB in /etc/fleet-depot/settings and restart depotd"
	add := func(summary, lastResort string) {
		it := newItem(alertkind.DepotFull, summary, remedy.Fix("to delete files that no order needs", "depot", "show").PerformedBy(f.Caller.fullMemberToAsk()))
		if len(f.Releases) > 0 {
			it.Steps = append(it.Steps, remedy.Fix("to delete unneeded versions", "release", "sync").PerformedBy(f.Caller.fullMemberToAsk()))
		}
		it.Steps = append(it.Steps, remedy.Inspect("fleet order free deletes fetched files, and --output deletes output too; see", "help", "order", "free"))
		it.Steps = append(it.Steps, remedy.Fix(lastResort).PerformedBy(whoAtDepot))
		items = append(items, it)
	}

	if f.DepotUsage.UsedPercent() >= DepotWarnPercent {
		add(fmt.Sprintf("the depot is %d%% full", f.DepotUsage.UsedPercent()), "free space on its disk, or "+raise)
	}

	if f.DepotUsage.LowOnInodes {
		items = append(items, newItem(alertkind.DepotFull, "the depot's disk is running out of inodes",
			remedy.Fix("delete other programs' files there, or enlarge the disk").PerformedBy(whoAtDepot)))
	}

	for _, share := range f.DepotUsage.KeyShares {
		percent := share.UsageWithDiskLimit().UsedPercent()
		summary := fmt.Sprintf("%s has filled %d%% of its share of the depot, and can send no files from 90%% on", share.HolderName, percent)
		refusesFiles := share.UsedBytes+depot.MaxObjectBytes > share.FilesLimitBytes
		switch {
		case percent < DepotWarnPercent:
		case share.DiskLimitBytes == 0:
			add(summary, raise)
		case refusesFiles, share.UsedPercent() >= DepotWarnPercent: // until then, a publisher's spare versions may fill a small share
			add(summary, "free space on its disk")
		}
	}

	return items
}
