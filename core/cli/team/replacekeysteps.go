package team

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"

	"fleet.example/fleet/core/cli/people"
	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/releasecmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
)

// keyReplacement has the steps of fleet team replace-key. Each signs with the key of the present login, and can be repeated.
type keyReplacement struct {
	team.KeyReplacement
	build installenv.Build
	call  *factory.Call
	plane *localstate.Plane
}

// quietTeamDeps returns team dependencies that print only warnings, because the usual messages about a removal would mislead
// when the member stays.
func (r *keyReplacement) quietTeamDeps() team.Deps {
	s := factory.TeamDeps(r.call, r.plane, "")
	s.Quiet = true
	return s
}

// preflight looks at the plane and the depot for anything that could make a later step fail. It also warns about the orders
// and versions that the replacement will cancel.
func (r *keyReplacement) preflight(ctx context.Context) error {
	client, err := batchcmd.Open(r.call, reach.OverLinks(), "")
	if err != nil {
		return err
	}
	defer client.Close()

	if err := r.call.Factory.LastTeamSyncError(); err != nil {
		return err
	}
	if err := r.CheckPlaneAllows(ctx, r.quietTeamDeps(), client.Client); err != nil {
		return err
	}

	work, err := r.findOldKeyWork(ctx, client)
	if err != nil {
		return err
	}

	for _, v := range work.releaseVersions {
		runsIt := func(o wire.OrderRecord) bool { return o.Release != nil && *o.Release == v.Version }
		switch {
		case v.Good:
		case len(v.WaitingOrders) > 0, slices.ContainsFunc(work.runningOrders, runsIt):
			return fault.New(fault.NotYet, wire.CodeConflict, "%s is still rolling out, and removing the old key would stop it", v.Version).
				WithSteps(remedy.Inspect("wait until it is good, or cancel it; to see what it is waiting for", "release", "ls", v.Version.Name))
		default:
			r.call.Notef("fleet: warning: %s is not a good version, so it becomes invalid with the old key", v.Version)
		}
	}

	var lost []string
	for _, o := range work.waitingOrders {
		lost = append(lost, phrase.QualifiedOrderID(o))
	}

	if len(lost) > 0 {
		r.call.Notef("fleet: warning: these waiting orders will be cancelled with the old key: %s", phrase.JoinNamesTruncated(lost))
	}

	return r.warnOfRelayedSessions()
}

// warnOfRelayedSessions names the machines whose sessions may depend on the old key. A machine ends the work of a removed
// key, which includes the sessions of its relayed connections, but not those that began over SSH.
func (r *keyReplacement) warnOfRelayedSessions() error {
	entries, err := r.plane.TeamEntries().All()
	if err != nil {
		return err
	}
	links, err := r.plane.Links().All()
	if err != nil {
		return err
	}

	isLinked := map[string]bool{}
	for _, link := range links {
		isLinked[link.MachineID] = true
	}

	var unlinked []string
	for _, entry := range entries {
		if !isLinked[entry.ID] {
			unlinked = append(unlinked, phrase.MachineNameOrID(entry.Name, entry.ID))
		}
	}

	if len(unlinked) > 0 {
		slices.Sort(unlinked)
		r.call.Notef("fleet: warning: sessions that the old key started on machines without a link will be terminated: %s; "+
			"to see them: fleet sessions --all --running", phrase.JoinNamesTruncated(unlinked))
	}
	return nil
}

// findOldKeyWork returns the orders and versions that the old key signed. It omits two kinds of waiting order that need not
// be cancelled: releases, which are signed again, and member list updates, which bring the new key to offline machines.
func (r *keyReplacement) findOldKeyWork(ctx context.Context, client *batchcmd.Client) (work authoredWork, err error) {
	keys := []string{r.OldFingerprint}
	err = errors.Join(work.findOrders(ctx, client, client.TeamRecords(client.Depot), keys, nil), work.findVersions(ctx, client, keys))
	work.waitingOrders = slices.DeleteFunc(work.waitingOrders, func(o wire.OrderRecord) bool { return o.Release != nil || o.Kind == wire.KindSigners })
	return work, err
}

// addNewKeyEverywhere gives the new key to the depot, the plane and the machines.
func (r *keyReplacement) addNewKeyEverywhere(ctx context.Context) error {
	if r.plane.Login().OldKeyOfReplacement(r.plane.Login().KeyFingerprint()) == r.OldFingerprint { // an earlier run has got past this step
		return nil
	}

	f := r.call.Factory
	_, client, err := f.ConnectPlane()
	if err != nil {
		return err
	}

	if err := r.AddNewKey(ctx, r.quietTeamDeps()); err != nil {
		return err
	}
	if err := f.UploadTeam(ctx, r.plane); err != nil {
		return err
	}
	if _, err := team.GrantPlaneAccess(ctx, r.quietTeamDeps(), client, r.Member); err != nil {
		return err
	}

	return r.syncMachinesQuietly(ctx, new(syncOptions))
}

// syncMachinesQuietly sends the member list to all machines. It hides the per-machine output unless something fails, or a
// security key needs prompts to touch it.
func (r *keyReplacement) syncMachinesQuietly(ctx context.Context, opts *syncOptions) error {
	var output lockedBuffer
	quiet := *r.call.Call
	quiet.JSON = false
	if !strings.HasPrefix(r.plane.Login().PublicKey(), "sk-") {
		quiet.Stderr = r.call.Stderr.WithWriter(&output)
	}

	quiet.Stdout = quiet.Stderr
	e, err := installenv.New(r.build, factory.CallOf(&quiet))
	if err != nil {
		return err
	}

	r.call.Notef("sending the new member list to the machines")
	err = opts.RunOnAll(ctx, e, r.plane)
	e.Close()
	if err == nil || isOnlyAwaitingMachines(err) {
		return nil
	}

	output.text.WriteTo(r.call.Stderr.Raw()) // it is escaped already
	exit, is := errors.AsType[*command.SilentExit](err)
	if !is {
		return err
	}

	failure := fault.New(exit.Status, fault.CodeFailure, "some machines have not accepted the member list")
	if !r.plane.Team().MemberList.IsFormerKey(r.OldFingerprint) {
		return failure
	}
	return failure.WithSteps(
		remedy.Fix("if the old key is still in authorized_keys, and members should get SSH logins from now on, first run", "team", "sync", "--authorized-keys"),
		remedy.Fix("otherwise, and on a machine installed with --sudo, remove the key from that file yourself"),
	)
}

// lockedBuffer collects the output of several goroutines.
type lockedBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

// switchLogin makes this workstation use the new key, for the plane and for its links.
func (r *keyReplacement) switchLogin(ctx context.Context, key string) (err error) {
	f := r.call.Factory
	if err := r.plane.Login().RecordKeyReplacement(r.OldFingerprint, r.NewKey.Fingerprint); err != nil {
		return err
	}

	login := people.LoginOptions{KeyFile: key}
	if _, err := login.LogIn(ctx, r.call, r.plane.URL()); err != nil {
		return err
	}

	if r.plane, err = f.Plane(); err != nil {
		return err
	}

	file := r.plane.Login().KeyFile()
	if file == "" {
		return nil
	}

	addKey := func(choice *localstate.TeamSettings) {
		choice.PersonalSSHArgs = localstate.ExtendIdentityFlags(choice.PersonalSSHArgs, file)
	}
	if err := f.UpdateTeamSettings(r.plane, r.plane.Team(), addKey); err != nil {
		return err
	}

	return r.plane.Links().AddKeyToLinksWithKeys(ctx, file)
}

func (r *keyReplacement) writeInvitation(ctx context.Context, path, replaces string) error {
	file := &invitationFile{path: path, member: r.Member, invitedKeys: []wire.Signer{r.NewKey}, replacedFingerprint: replaces}
	if err := file.recordAndWrite(ctx, r.call, r.plane, secret.Text{}); err != nil {
		return err
	}
	file.printInstructions(r.call.Call)
	if replaces != "" {
		r.call.Notef("That login removes the old key. Until then, both keys work.")
	}
	return nil
}

// retireOldKey removes the old key everywhere. It re-signs the key's releases first, so that they are never held for
// having a removed author.
func (r *keyReplacement) retireOldKey(ctx context.Context) error {
	c := r.call
	removal := &removal{MemberName: r.Member, Fingerprint: r.OldFingerprint}
	defer func() { removal.followUps.Print(c) }()

	if !r.plane.Team().MemberList.IsFormerKey(r.OldFingerprint) { // if the key is already removed, it may have been stolen, so do not keep its work
		releasecmd.RecordVersionVerdicts(ctx, c, "", r.OldFingerprint)
		if _, err := removal.adoptGoodVersions(ctx, c, []string{r.OldFingerprint}); err != nil {
			return err
		}
	}

	if err := r.cancelOldKeyOrders(ctx); err != nil {
		return err
	}
	if err := r.removeFromList(ctx, removal.Removal); err != nil {
		return err
	}
	if err := removal.revokePlaneAccess(ctx, c, r.plane); err != nil {
		return err
	}

	if err := r.syncMachinesQuietly(ctx, &removal.Sync); err != nil {
		return err
	}

	staleAccess, err := removal.findStaleAccessAfterSync(ctx, c, r.plane)
	if err != nil {
		return err
	}

	if err := r.plane.Login().ClearKeyReplacement(); err != nil {
		return err
	}

	c.Notef("%sThe team now uses the new key for %s. On jump hosts and other servers, replace the key yourself.", commitReminder(r.plane.Team()), r.Member)
	printStaleAccess(c.Stderr, staleAccess)
	if staleAccess.AccessMayRemain() {
		return &command.SilentExit{Status: fault.NotYet}
	}

	return nil
}

func (r *keyReplacement) cancelOldKeyOrders(ctx context.Context) error {
	client, err := batchcmd.Open(r.call, reach.OverLinks(), "")
	if err != nil {
		return err
	}
	defer client.Close()
	work, err := r.findOldKeyWork(ctx, client)
	if err != nil {
		return err
	}
	return work.cancelWaiting(ctx, client)
}

// removeFromList removes the old key from the member list. It then adds this workstation again, because the old key may
// have signed its entry.
func (r *keyReplacement) removeFromList(ctx context.Context, removal team.Removal) error {
	if err := removal.RemoveFromList(ctx, r.quietTeamDeps()); err != nil {
		return err
	}
	if err := team.AddThisWorkstation(ctx, r.quietTeamDeps()); err != nil {
		return err
	}
	return r.call.Factory.UploadTeam(ctx, r.plane)
}
