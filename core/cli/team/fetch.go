package team

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/cli/support/agentmaint"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
)

// maxMachinesQueried limits how many machines fetchMissingLists connects to. The plane reports which machines have other
// member lists, and could name them all.
const maxMachinesQueried = 16

// forkCheckTimeout is how long a silent depot or plane may delay a change to the member list.
const forkCheckTimeout = 3 * time.Second

// fetchMissingLists downloads the member lists that the built-in depot or a linked machine has and this workstation is
// missing, and adds the valid ones to the team's directory. If the depot or a machine does not respond, it only prints
// a message.
func fetchMissingLists(ctx context.Context, e *installenv.Env, p *localstate.Plane, signKey string) error {
	inForce, _ := p.MemberLists().InForce() // without lists, the directory needs its repair first
	if inForce == nil {
		return nil
	}

	f := &listFetcher{env: e, plane: p, knownLists: inForce}
	f.printFetchError("the depot", f.fromDepot(ctx, signKey))
	f.printFetchError("the machines", f.fromMachines(ctx))
	if len(f.fetchedLists) == 0 {
		return ctx.Err()
	}

	editor, err := team.OpenEditor(ctx, factory.TeamDeps(e.Call, p, signKey))
	if err != nil {
		return err
	}
	defer editor.Close()
	return editor.AddLists(ctx, f.fetchedLists)
}

type listFetcher struct {
	env          *installenv.Env
	plane        *localstate.Plane
	knownLists   *teamlist.Membership
	fetchedLists []teamlist.SignedFile // not verified
}

func (f *listFetcher) printFetchError(party string, err error) {
	if err != nil {
		f.env.Call.Notef("cannot fetch the member lists from %s: %s", party, err)
	}
}

func (f *listFetcher) isMissingList(d teamlist.Digest) bool {
	return d.Valid() && !f.knownLists.IsCurrentOrAncestor(d) &&
		!slices.ContainsFunc(f.fetchedLists, func(file teamlist.SignedFile) bool { return file.TextDigest() == d })
}

// collectUnknownLists collects the unknown member lists from a response of the depot or a machine.
func (f *listFetcher) collectUnknownLists(text []byte, err error) error {
	if err != nil {
		return err
	}
	update, err := teamlist.ParseUpdate(text)
	for _, file := range update.Lists {
		if !f.knownLists.IsCurrentOrAncestor(file.TextDigest()) {
			f.fetchedLists = append(f.fetchedLists, file)
		}
	}
	return err
}

func (f *listFetcher) fromDepot(ctx context.Context, signKey string) error {
	client := team.OpenBuiltInDepot(f.env.Call.Factory.DepotClient, f.plane.Team())
	if client == nil {
		return nil
	}
	defer client.Close()

	state, err := client.TeamState(ctx, f.knownLists.CurrentList.TeamID)
	if err != nil || !f.isMissingList(teamlist.Digest(state.ListDigest)) {
		return err
	}

	key := factory.TeamDeps(f.env.Call, f.plane, signKey).SigningKey
	defer key.Close()

	return f.collectUnknownLists(client.FetchMemberListChain(ctx, f.knownLists.CurrentList.TeamID, func(message []byte) ([]byte, error) {
		return key.Sign(message, wire.NamespaceDepotTeam)
	}))
}

func (f *listFetcher) fromMachines(ctx context.Context) error {
	links, err := f.plane.Links().All()
	if err != nil || len(links) == 0 {
		return err
	}

	ids := make([]string, len(links))
	for i, link := range links {
		ids[i] = link.MachineID
	}

	reports, err := agentmaint.ReportedSigners(ctx, f.env.Call, ids)
	if err != nil {
		return err
	}

	installer, err := f.env.Installer(f.plane, nil)
	if err != nil {
		return err
	}

	asked := 0
	for _, link := range links {
		report := reports[link.MachineID].TeamReport
		isOfThisTeam := report != nil && report.TeamIdentity == string(f.knownLists.CurrentList.FirstListDigest())
		if asked < maxMachinesQueried && isOfThisTeam && f.isMissingList(teamlist.Digest(report.MemberListDigest)) {
			asked++
			f.printFetchError(link.MachineName, f.collectUnknownLists(installer.RunAgentd(ctx, link, nil, "signers", "show")))
		}
	}

	return nil
}

// warnOfFork warns if a git checkout is missing a member list that the depot or a machine has.
// Any list that the caller signs then forks the team's.
func warnOfFork(ctx context.Context, c *factory.Call, p *localstate.Plane) {
	if p.Membership().SyncsThroughDepot() || !p.Team().Mode().HasChain() {
		return
	}
	_, client, err := c.Factory.ConnectPlaneWithoutPrompt()
	if err != nil {
		client = nil // the member list can change without a login, and the depot answers without one
	}

	asking, cancel := context.WithTimeout(ctx, forkCheckTimeout)
	defer cancel()
	if fault.CodeOf(teamautosave.CheckMemberListCurrent(asking, c, p, client)) != "team_list_older" {
		return
	}

	c.Notef("fleet: warning: your checkout is missing a newer member list, so this change forks the list; pull, and then run fleet team merge")
}
