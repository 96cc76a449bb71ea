package people

import (
	"cmp"
	"context"
	"fmt"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

// FetchTeamDirectory downloads the team's directory into "dir", if the invitation names one.
func (opts *LoginOptions) FetchTeamDirectory(ctx context.Context, c *factory.Call, dir string) error {
	known, _ := c.Factory.Dirs.OpenPlane("") // it only helps to choose among several keys
	signer, done, err := opts.keySource(c).Open(c.Call, known)
	if err != nil {
		return err
	}
	defer done()
	s := team.Deps{Printer: c, Dirs: c.Factory.Dirs, SigningKey: borrowedSigningKey{signer, c.Call}, DepotClient: c.Factory.DepotClient}
	return keyring.AddTriedKeyToError(team.FetchInvitedTeam(ctx, s, opts.invite, dir), signer.PublicKey(), opts.invite.SSHKeyFingerprints)
}

// borrowedSigningKey is a team.SigningKey for a key that is already open. The code that opened the key closes it.
type borrowedSigningKey struct {
	signer ssh.Signer
	call   *command.Call
}

func (k borrowedSigningKey) PublicKey() (ssh.PublicKey, error) { return k.signer.PublicKey(), nil }
func (k borrowedSigningKey) Close()                            {}

func (k borrowedSigningKey) Sign(message []byte, namespace string) ([]byte, error) {
	if keyring.NeedsTouch(k.signer) {
		k.call.Notef("touch your security key to read the team's directory")
	}
	return artifact.Sign(message, k.signer, namespace)
}

// fetchAndAcceptTeam fetches and accepts the team of the invitation. The team's settings name the plane and its root.
func (opts *LoginOptions) fetchAndAcceptTeam(ctx context.Context, c *factory.Call) (*teamdir.AcceptedState, error) {
	c.Factory.MarkHintPlaneUnknown()
	dirs := c.Factory.Dirs
	id := opts.invite.TeamDirectory.TeamID
	if opts.newTeamDir != "" {
		return nil, fault.Usagef("cannot use --new-team with an invitation to an existing team")
	}

	if err := cmdflags.GlobalsOf(c.Call).CheckTeamPinFormat(); err != nil {
		return nil, err
	}

	dir, err := dirs.TeamCopyDir(id)
	if err != nil {
		return nil, err
	}

	if err := opts.FetchTeamDirectory(ctx, c, dir); err != nil {
		return nil, err
	}

	accepted, err := team.Accept(ctx, dirs, id, dir, cmp.Or(cmdflags.GlobalsOf(c.Call).TeamPin, string(opts.invite.TeamPin)))
	if err != nil {
		return nil, err
	}

	v := &accepted.View
	if v.Settings == nil {
		return nil, fault.New(fault.Refused, "team_invalid", "the team's directory in the depot does not specify a plane").
			WithHint("ask an administrator to run: fleet team save --all")
	}

	opts.planeURLArg = cmp.Or(opts.planeURLArg, v.Settings.PlaneURL)
	opts.CAPin = v.Settings.PlaneCAPin
	known, _ := dirs.OpenPlane(v.Settings.PlaneURL) // the login reports a damaged one
	return accepted, team.CheckNoOtherTeam(dirs, known, dir, id)
}

// joinTeam runs after a login with a team's invitation. It selects the team, and makes the team's links use the key
// from --key.
func (opts *LoginOptions) joinTeam(ctx context.Context, c *factory.Call, url string, accepted *teamdir.AcceptedState) error {
	v := &accepted.View
	p, err := c.Factory.Dirs.OpenPlane(url)
	if err != nil {
		return err
	}

	err = c.Factory.UpdateTeamSettings(p, v, func(choice *localstate.TeamSettings) {
		choice.Dir = v.Dir
		if file := opts.keySource(c).ReusablePath(); file != "" && len(choice.PersonalSSHArgs) == 0 {
			choice.PersonalSSHArgs = sshconfig.Flags{IdentityFiles: []string{file}}.Args()
		}
	})
	if err == nil && opts.invite.ReplacedFingerprint != "" {
		err = p.Login().RecordKeyReplacement(opts.invite.ReplacedFingerprint, p.Login().KeyFingerprint())
	}
	if err == nil {
		s := factory.TeamDeps(c, p, opts.KeyFile)
		s.AcceptedCache.Store(accepted)
		err = team.RedeemInvitation(ctx, s, opts.invite)
	}
	if err != nil {
		return fmt.Errorf("you are logged in, but this workstation has not joined the team yet; run this command again: %w", err)
	}

	if !c.WantsJSON() {
		c.Stdout.Printf("joined the team; fleet ls shows its machines\n")
	}

	return nil
}

// hasRedeemedKeyReplacement reports whether an earlier, interrupted login already redeemed this fleet team replace-key
// invitation, so that only removing the old key remains.
func hasRedeemedKeyReplacement(c *factory.Call, invite invitation.Invitation) bool {
	if invite.ReplacedFingerprint == "" || invite.TeamDirectory == nil {
		return false
	}
	f := c.Factory
	p, err := f.Plane()
	if err != nil || p.Login().OldKeyOfReplacement(p.Login().KeyFingerprint()) != invite.ReplacedFingerprint {
		return false
	}
	if p.Team() == nil || p.Team().MemberList.TeamID != invite.TeamDirectory.TeamID { // the same key can be replaced on several servers
		return false
	}
	hasTeamKey := f.Dirs.MissingTeamKeyHint(p.Team()) == ""
	return hasTeamKey
}
