package team

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"

	"fleet.example/fleet/core/cli/support/agentmaint"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
	"fleet.example/fleet/core/workstation/team"
)

// syncOptions holds the choices of fleet team sync.
type syncOptions struct {
	RemoveOtherSigners bool
	TakeOver           bool
	SyncAuthorizedKeys bool
	AuthorizedKeysSet  bool
	Yes                bool
	OrderOptions       agentmaint.Options

	// takeOverNamesByID holds the names, by ID, of the machines to treat as if --take-over were given.
	takeOverNamesByID map[string]string
	// mayBeLostIDs holds the machines whose link may lead to a new, empty host. They get an order if SSH fails.
	mayBeLostIDs []string
	// isConfirmed skips the preview and the prompt, because the user has already confirmed the change. The preview could
	// also mislead here, since the machines' last reports may predate the previous change.
	isConfirmed bool
	deliveredTo sync.Map // its keys are the names of the machines that have taken the list
}

// wasDelivered reports whether Run has given the list to the machine with this name.
func (opts *syncOptions) wasDelivered(machine string) bool {
	_, given := opts.deliveredTo.Load(machine)
	return given
}

func (opts *syncOptions) countDelivered() (count int) {
	for range opts.deliveredTo.Range {
		count++
	}
	return count
}

func (opts *syncOptions) recordDelivered(m lookup.Machine) {
	opts.deliveredTo.Store(phrase.MachineNameOrID(m.Name, m.ID), true)
}

// syncSelectionSpec says how fleet team sync selects machines.
var syncSelectionSpec = fanout.CommandSpec{DryRunVerb: "give it the team's list", AllByDefault: true, SelectsQuarantined: true}

// RunOnAll is the last step of a command that the user has already agreed to.
func (opts *syncOptions) RunOnAll(ctx context.Context, e *installenv.Env, p *localstate.Plane) error {
	opts.isConfirmed = true
	return opts.Run(ctx, e, p, syncSelectionSpec.NewListSelection())
}

// Run gives the team's list to the depot and to the selected machines.
func (opts *syncOptions) Run(ctx context.Context, e *installenv.Env, p *localstate.Plane, machines *fanout.Selection) error {
	if err := tryUploadChanges(ctx, e.Call, p); err != nil && !opts.TakeOver {
		return err
	}

	s, err := opts.newRun(e.Call, p)
	if err != nil {
		return err
	}

	s.selection = machines
	if s.installer, err = e.Installer(p, nil); err != nil {
		return err
	}

	opts.OrderOptions.FallsBackToOrder = true
	opts.OrderOptions.BatchID = wire.NewTeamSyncBatchID()
	err = opts.OrderOptions.RunChange(ctx, e.Call, machines, s)

	canContinue := !s.isConfirmed && !machines.DryRun && ctx.Err() == nil
	if f := fault.Of(err); f != nil && f.ExitStatus == fault.Unreachable && canContinue {
		s.syncWithoutPlane(ctx)
		return fault.New(f.ExitStatus, f.Code, "no orders were queued for the machines that SSH cannot reach: %w", err).
			WithSteps(remedy.Fix("when the plane is back, run the command again"))
	}

	s.warnOfPendingUpload()
	if s.depotErr != nil && ctx.Err() == nil {
		return localstate.WrapDepotError(fmt.Errorf("the depot does not have the member list: %w", s.depotErr))
	}

	return err
}

// withholdsUnuploadedChange reports whether this run holds back a new member list or key because it has not been uploaded to
// the depot yet.
func (s *syncRun) withholdsUnuploadedChange() bool {
	all, _ := s.plane.MemberLists().InForce() // newRun has reported the error
	if all == nil {
		return false
	}
	return all.CurrentList.Digest != s.ListChain.CurrentList.Digest || len(all.Keys) != len(s.ListChain.Keys)
}

// warnOfPendingUpload explains what it means for machines and colleagues that a change has not reached the depot yet.
func (s *syncRun) warnOfPendingUpload() {
	if !s.isConfirmed || !s.plane.Team().Mode().InDepot() {
		return
	}
	if s.withholdsUnuploadedChange() {
		s.call.Notef("fleet: machines get new permissions only after the depot has stored them; when it is back, run: fleet team sync")
	}
	if team.IsListPendingUpload(s.call.Factory.Dirs, s.ListChain.CurrentList) {
		s.call.Notef("fleet: the machines are getting this member list before the depot. Your colleagues can still submit orders, but cannot publish or change the team until the depot is back and you run: fleet team status")
	}
}

// newRun returns a run that has no machines yet.
func (opts *syncOptions) newRun(c *factory.Call, p *localstate.Plane) (*syncRun, error) {
	lists := p.MemberLists().DeliverableToMachines
	if opts.TakeOver { // the depot may refuse this side of a fork until it is taken over too
		lists = p.MemberLists().InForce
	}

	inForce, err := lists()
	if err != nil {
		return nil, err
	}

	list := p.MemberLists().Flatten(inForce)
	list.ReplaceOtherChain = opts.TakeOver
	s := &syncRun{FullList: list, ListChain: inForce, opts: opts, call: c, plane: p,
		oldAuthorizedKeysSetting: list.SyncAuthorizedKeys, namesByFingerprint: p.Team().NamesByFingerprint(),
		signerChangeNumberFlag: agentmaint.NewChangeTimestampFlag()}
	if opts.AuthorizedKeysSet {
		s.FullList.SyncAuthorizedKeys = opts.SyncAuthorizedKeys
	}

	return s, nil
}

// syncWithoutPlane sends the member list over SSH to the selected machines that have a link, and prints the results. It is
// the fallback when the plane is unreachable.
func (s *syncRun) syncWithoutPlane(ctx context.Context) {
	selection := s.selection
	var machines []lookup.Machine
	links, err := s.plane.Links().All()
	if selection.SelectsAll() {
		for _, l := range links {
			machines = append(machines, lookup.Machine{ID: l.MachineID, Name: l.MachineName, Link: &l})
		}
	} else {
		machines, err = selection.ResolveMachines(ctx, s.call, fanout.ResolveMachine)
	}
	if err != nil || s.Confirm(ctx, machines) != nil {
		return
	}

	if err := s.BeforeMachines(ctx); err == nil && len(machines) > 0 {
		c := *s.call.Call
		if s.opts.OrderOptions.PrintOnlyFailures {
			c.Stdout = command.NewText(io.Discard)
		}
		selection.RunEach(ctx, factory.CallOf(&c), machines, agentmaint.RequireLink(s.OverSSH), nil)
	}
}

// sendListToDepot sends the member list to the team's built-in depot, which uses it to decide whose SSH keys to accept. It
// does nothing for an S3 bucket.
func (s *syncRun) sendListToDepot(ctx context.Context) error {
	client := team.OpenBuiltInDepot(s.call.Factory.DepotClient, s.plane.Team())
	if client == nil {
		return nil
	}

	key := factory.TeamDeps(s.call, s.plane, s.opts.OrderOptions.SignKeyFile).SigningKey
	defer key.Close()
	defer client.Close()

	sign := func(message []byte) ([]byte, error) { return key.Sign(message, wire.NamespaceDepotTeam) }
	if s.plane.Team().Mode().InDepot() && !s.opts.TakeOver {
		if needed, err := s.needsListWithoutFiles(ctx, client); !needed {
			return err
		}
	}

	var state depot.TeamState
	if s.ExceedsOneMessage() {
		var err error
		if state, err = client.TeamState(ctx, s.FullList.TeamID); err != nil {
			return err
		}
	}

	for _, text := range s.UpdateMessages(teamlist.Digest(state.ListDigest)) {
		if err := client.SendMemberList(ctx, text, sign); err != nil {
			return err
		}
	}

	return nil
}

// needsListWithoutFiles reports whether to send the depot the member list on its own, without the files that accompany it.
// Colleagues cannot read the directory until those files follow. So this is a last resort, to revoke a key at a depot
// that refuses the files.
func (s *syncRun) needsListWithoutFiles(ctx context.Context, client *depot.BuiltIn) (bool, error) {
	state, err := client.TeamState(ctx, s.FullList.TeamID)
	switch {
	case state.ListDigest == string(s.ListChain.CurrentList.Digest):
		return false, nil
	case team.IsListPendingUpload(s.call.Factory.Dirs, s.ListChain.CurrentList): // the command ends by saying what still waits
		return err == nil && fault.CodeOf(s.call.Factory.RetryUploadTeam(ctx, s.plane)) == factory.CodeUnstored, nil
	case s.withholdsUnuploadedChange(): // the depot has already stored the list that the machines get
		return false, nil
	case err != nil:
		return false, err
	}

	return false, fault.New(fault.Refused, "team_list_older", "it has a different member list, and this workstation has no list to replace it with").
		WithSteps(remedy.Inspect("for details", "team", "status"))
}

// syncRun is one run of fleet team sync. It implements agentmaint.Change and all its optional interfaces. It sends the
// member list even to machines that appear to be up to date, because their reports come from the plane, which could
// lie.
type syncRun struct {
	opts      *syncOptions
	call      *factory.Call
	plane     *localstate.Plane
	selection *fanout.Selection
	installer *install.Env
	team.ListDelivery
	agents                   map[string]wire.MachineAgent // by ID
	oldAuthorizedKeysSetting bool                         // the team's setting, before --authorized-keys
	namesByFingerprint       map[string]string            // of users
	signerChangeNumberFlag   string
	signerReports            map[string]wire.MachineSigners
	isConfirmed              bool // the user has confirmed the change
	depotErr                 error
}

func (s *syncRun) Preview(m lookup.Machine) (string, []wire.FieldChange) {
	difference := s.describeSignerChanges(m.ID)
	return difference, []wire.FieldChange{{Field: "signers", To: difference}}
}

func (s *syncRun) Plan(ctx context.Context, agents map[string]wire.MachineAgent) error {
	s.agents = agents
	s.signerReports, _ = agentmaint.ReportedSigners(ctx, s.call, slices.Collect(maps.Keys(agents))) // without a report, the difference is unknown
	return nil
}

// BeforeMachines gives the depot the list. The depot comes first, because it takes the output of the orders.
func (s *syncRun) BeforeMachines(ctx context.Context) error {
	s.isConfirmed = true
	s.depotErr = s.sendListToDepot(ctx)
	if s.selection.SelectsAll() && s.FullList.SyncAuthorizedKeys != s.oldAuthorizedKeysSetting {
		return s.plane.TeamChangeQueue().Queue(localstate.TeamChange{Kind: localstate.ChangeLogins, On: s.FullList.SyncAuthorizedKeys})
	}
	return nil
}

// Confirm prints each difference once, with its machines, and asks at a terminal.
func (s *syncRun) Confirm(ctx context.Context, machines []lookup.Machine) error {
	c := s.call
	if s.opts.isConfirmed || c.WantsJSON() || len(machines) == 0 {
		return nil
	}

	byDifference := map[string][]string{}
	for _, m := range machines {
		difference := s.describeSignerChanges(m.ID)
		byDifference[difference] = append(byDifference[difference], m.DisplayName())
	}

	c.Notef("member list %d, compared with the machines' last reports:", s.FullList.Version)
	for _, difference := range slices.Sorted(maps.Keys(byDifference)) {
		c.Notef("  %s: %s", phrase.JoinNamesTruncated(byDifference[difference]), difference)
	}

	if s.opts.Yes || !c.Interactive() {
		return nil
	}

	agreed, err := c.Confirm(ctx, "Send this member list to the machines (yes/no)? ")
	if err != nil || agreed {
		return err
	}

	return fault.New(fault.Refused, "not_confirmed", "nothing was changed")
}

func (s *syncRun) agentdArgs() []string {
	args := []string{"signers", "sync"}
	if s.opts.RemoveOtherSigners {
		args = append(args, "--exact")
	}
	return args
}

func (s *syncRun) takesOver(m lookup.Machine) bool { return s.opts.takeOverNamesByID[m.ID] != "" }

// copyForMachine returns a copy of the run for one machine, with ReplaceOtherChain set if that machine needs it.
func (s *syncRun) copyForMachine(m lookup.Machine) *syncRun {
	one := *s
	one.FullList.ReplaceOtherChain = s.FullList.ReplaceOtherChain || s.takesOver(m)
	return &one
}

func (s *syncRun) OverSSH(ctx context.Context, o *fanout.MachineCall) (fanout.Outcome, error) {
	outcome, err := s.copyForMachine(o.Machine).syncOverLink(ctx, *o.Link)
	if err == nil {
		s.opts.recordDelivered(o.Machine)
	} else if slices.Contains(s.opts.mayBeLostIDs, o.ID) {
		err = unreachableUnlessListRefused(err)
	}
	return outcome, err
}

// unreachableUnlessListRefused keeps a machine's refusal of the member list, because it may prove a missed removal.
func unreachableUnlessListRefused(err error) error {
	code := fault.CodeOf(err)
	if code == "team_list_older" || code == "team_list_foreign" {
		return err
	}
	return fault.New(fault.Unreachable, code, "%w", err)
}

func (s *syncRun) syncOverLink(ctx context.Context, link localstate.Link) (fanout.Outcome, error) {
	known, err := s.queryListDigest(ctx, link)
	var out []byte
	changed := false
	for _, text := range s.UpdateMessages(known) {
		if err == nil {
			out, err = s.installer.RunAgentd(ctx, link, text, s.agentdArgs()...)
			changed = changed || len(out) > 0 // agentd prints only what it changes
		}
	}
	if fault.CodeOf(err) == tooold.CodeAgent {
		return fanout.Outcome{}, s.removeFormerKeys(ctx, link)
	}

	changes := strings.ReplaceAll(strings.TrimSpace(string(out)), "\n", ", ")
	return fanout.Outcome{Description: cmp.Or(changes, "unchanged"), Changed: &changed}, err
}

// queryListDigest asks a machine which member list it has, if the chain is too long to send whole. An older agent cannot
// answer, so it falls back to the machine's last report, provided that the missing lists fit in one message.
func (s *syncRun) queryListDigest(ctx context.Context, link localstate.Link) (teamlist.Digest, error) {
	if !s.ExceedsOneMessage() {
		return "", nil
	}
	out, err := s.installer.RunAgentd(ctx, link, nil, "signers", "pin")
	if reported := s.reportedListDigest(link.MachineID); fault.CodeOf(err) == tooold.CodeAgent && s.ListChain.IsCurrentOrAncestor(reported) {
		if texts := s.UpdateMessages(reported); len(texts) == 1 && len(texts[0]) <= signerfile.MaxSize {
			return reported, nil
		}
	}
	return teamlist.Digest(bytes.TrimSpace(out)), err
}

// FinishAfterOrders records the machines whose orders succeeded. That only affects how long a removal waits for their reports, so
// it ignores errors from the plane.
func (s *syncRun) FinishAfterOrders(ctx context.Context, client *batch.Client, ordered []batch.Target) error {
	machines := map[string]lookup.Machine{}
	var filter wire.OrderFilter
	for _, m := range ordered {
		if m.Err == nil {
			machines[m.ID] = m.Machine
			filter = wire.OrderFilter{BatchID: m.Order.Batch, Submitter: m.Order.Submitter}
		}
	}

	if filter.BatchID == "" {
		return nil
	}

	_ = client.VerifyingClient.EachOrder(ctx, filter, func(o wire.OrderRecord, _ int) error {
		if m, isOrdered := machines[o.Machine]; isOrdered && o.Succeeded() {
			s.opts.recordDelivered(m)
		}
		return nil
	})

	return nil
}

// removeFormerKeys serves an agent that is too old for the member list. It adds the full members first, so that somebody can
// still sign the agent's update. It always returns an error.
func (s *syncRun) removeFormerKeys(ctx context.Context, link localstate.Link) error {
	full := signerfile.FormatWithoutLimits(signerfile.OfKind(s.FullList.Signers, wire.SignerFull))
	_, addErr := s.installer.RunAgentd(ctx, link, full, "signers", "add") // a failure must not keep a removed key in
	if former := s.FullList.RemovedFingerprints; len(former) > 0 {
		err := s.installer.RemoveSigners(ctx, link, s.signerChangeNumberFlag, former)
		if err != nil && agentmaint.CountMissingSigners(err) == 0 {
			return err
		}
	}

	const what = "for the team's member list, so fleet only added the members with full access and removed the former keys"
	if addErr != nil {
		return addErr
	}
	return agentmaint.AgentTooOld(link, what)
}

const maxArgBytes = 64 << 10 // Linux limits one argument to 128 KiB

// AsOrder returns the order that delivers the member list. If the agent supports it, the order is a repair, so that it
// does not wait behind orders signed with a removed key.
func (s *syncRun) AsOrder(agent wire.MachineAgent) (agentmaint.Order, error) {
	order := s.orderWithList(s.InitialOrderText(supportsListSteps(agent)))
	order.IsRepair = agentmaint.SupportsMaintenanceOrders(agent)
	return order, nil
}

func (s *syncRun) orderWithList(text []byte) agentmaint.Order {
	var pieces []string
	for piece := range slices.Chunk(text, maxArgBytes) {
		pieces = append(pieces, string(piece))
	}
	args := slices.Concat(pieces, []string{"", strings.Join(s.agentdArgs(), " "), s.signerChangeNumberFlag}, s.FullList.RemovedFingerprints)
	order := agentmaint.ShellOrder(install.SyncSignersOrder, args...)
	order.BatchKind = wire.KindSigners
	order.InTurn = false
	order.Lifetime = wire.MaxOrderLifetime
	return order
}

func (s *syncRun) describeSignerChanges(id string) string {
	list, report := s.FullList, s.signerReports[id]
	audienceKey, _ := s.plane.MachineKeys().AudienceKey(id) // without it, the preview names all keys
	list.Signers = slices.DeleteFunc(slices.Clone(list.Signers), func(key wire.Signer) bool {
		isReported := slices.ContainsFunc(report.Signers, func(r wire.ReportedSigner) bool { return r.Fingerprint == key.Fingerprint })
		return audienceKey.Value != "" && !key.IsValidOnMachine(audienceKey.Value) && !isReported
	})
	return team.DescribeSignerChanges(list, s.ListChain, s.opts.RemoveOtherSigners, report, s.namesByFingerprint)
}
