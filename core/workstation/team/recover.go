package team

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"filippo.io/age"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Recovery restores access to a team on a new workstation, using the key backup in the depot. Call FindKeyBackup,
// DecryptAndFetchTeam and Join in that order; each is safe to repeat. Only Join needs deps.Plane.
type Recovery struct {
	depotLocation depot.Location
	backup        *teamdir.KeyBackup
	teamKeys      []*depot.AgeKey
}

// FindKeyBackup looks in the depot for a key backup that belongs to the user's SSH key. "id" selects a team if there
// are several, and can be empty.
func FindKeyBackup(ctx context.Context, deps Deps, at depot.Location, id string) (*Recovery, error) {
	public, err := deps.SigningKey.PublicKey()
	if err != nil {
		return nil, err
	}

	own := ssh.FingerprintSHA256(public)
	client := depot.BuiltIn{Client: deps.DepotClient(at)}
	sign := deps.signFunc(wire.NamespacePass)

	teams := []string{id}
	if id == "" {
		if teams, err = client.AdministeredTeams(ctx, sign); err != nil {
			return nil, localstate.WrapDepotError(fmt.Errorf("cannot find the team for the key %s: %w", own, err))
		}
	}

	r := &Recovery{depotLocation: at}
	var found []string
	for _, team := range teams {
		if !teamlist.IsTeamID(team) {
			return nil, fault.Usagef("%q is not a valid team ID", team)
		}

		client.Pass = &depot.Pass{Team: team, Sign: sign, SaveToken: func(secret.Text) error { return nil }}
		page, err := client.ReadDirectoryPage(ctx, "", teamdir.KeyBackupEnvelopeName())
		if err != nil {
			return nil, localstate.WrapDepotError(err)
		}

		if backup := teamdir.VerifyKeyBackup(page.SealedEnvelope, team, own); backup != nil {
			r.backup = backup
			found = append(found, team)
		}
	}

	switch len(found) {
	case 0:
		return nil, errNoBackup("the depot has no key backup for the key " + own)
	case 1:
		return r, nil
	}

	return nil, fault.Usagef("the depot has key backups for several teams; choose one with --id: %s", strings.Join(found, ", "))
}

func errNoBackup(problem string) error {
	return fault.New(fault.NotFound, CodeNoKeyBackup, "%s", problem).WithSteps(
		remedy.Fix("if you previously logged in with another key, specify its file with --key"),
		askForInvitationStep(),
		remedy.Fix("otherwise, restore the team's directory and ~/.local/state/fleet from a backup of your previous workstation"))
}

// DecryptAndFetchTeam decrypts the backup, gets the team's directory, and verifies it with the backup's pin.
func (r *Recovery) DecryptAndFetchTeam(ctx context.Context, deps Deps, identity age.Identity) (_ *teamdir.View, err error) {
	if r.teamKeys, err = r.backup.Decrypt(identity); err != nil {
		return nil, fmt.Errorf("cannot decrypt the key backup: %w", err)
	}

	dir, err := deps.Dirs.TeamCopyDir(r.backup.Team)
	if err != nil {
		return nil, err
	}

	m, err := openMirror(deps, r.backup.Team, dir, r.depotLocation)
	if err != nil {
		return nil, err
	}
	defer m.Close()

	m.PrivateKeys = func() ([]*depot.AgeKey, error) { return r.teamKeys, nil }
	switch err := m.Fetch(ctx); {
	case errors.Is(err, teamdir.ErrNoDirectoryKey):
		return nil, errNoBackup("the key backup predates the team's most recent key removal")
	case err != nil:
		return nil, wrapSyncError(err)
	}

	accepted, err := Accept(ctx, deps.Dirs, r.backup.Team, dir, string(r.backup.ListPin))
	if err != nil {
		return nil, err
	}

	return &accepted.View, nil
}

// Join adds this workstation to the team's directory, and encrypts the team's private keys for it. The caller must then
// upload the directory.
func (r *Recovery) Join(ctx context.Context, deps Deps) error {
	deps.CheckBeforeSigning = nil // recovery must work even if the newest member list was lost with the old workstation
	if err := AddThisWorkstation(ctx, deps); err != nil {
		return err
	}
	editor, err := OpenSigningEditor(ctx, deps)
	if err != nil {
		return err
	}
	defer editor.Close()
	return editor.addAndShareKeys(ctx, r.teamKeys)
}

// MachinesHaveTeam reports whether the plane's machines appear to belong to a team. It checks only the first 100,
// because a large fleet without a team would otherwise be scanned in full for every overview.
func MachinesHaveTeam(ctx context.Context, client *planeclient.Client) bool {
	const sample = 100
	enough := errors.New("the sample is complete")
	var ids []string

	_, _ = client.EachMachine(ctx, wire.MachineFilter{}, func(m wire.Machine, _ int) error { // after an error, use the machines read so far
		if m.Presence != wire.Never {
			ids = append(ids, m.ID)
		}
		if len(ids) == sample {
			return enough
		}
		return nil
	})

	reports, _ := client.ReportedSigners(ctx, ids) // an older plane has no reports
	for _, report := range reports {
		if report.TeamReport != nil {
			return true
		}
	}

	return false
}

// JoinTeamHints returns hints that list the ways to join an existing team from this workstation.
func JoinTeamHints(hasDepot bool) []remedy.Step {
	const ifAlone = "if you are the team's only administrator"
	recovery := remedy.Fix(ifAlone, "team", "recover")
	if !hasDepot {
		recovery = remedy.Fix(ifAlone, "team", "recover", "URL", "--pin", "PIN").WithPlaceholder()
	}
	return []remedy.Step{
		remedy.Fix("with an administrator's invitation", "login", "--invite-file", "FILE").WithPlaceholder(),
		recovery,
		remedy.Inspect("for a team that uses git", "help", "team", "use"),
	}
}
