package teamcall

import (
	"path/filepath"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/keyring"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/team"
)

// renewWithin is how much of a session must be left, so that it outlasts a command that waits for its orders.
const renewWithin = 6 * time.Hour

// logInAlone implements operator.LogIn, for a limited key and for a job's key in FLEET_SIGN_KEY. That variable never replaces
// the login of a member, who may have set it for artifacts.
func logInAlone(c *command.Call, p *operator.Plane) (err error) {
	named := c.Getenv("FLEET_SIGN_KEY")
	if named != "" {
		if named, err = filepath.Abs(c.File(named)); err != nil {
			return err
		}
	}
	isJob := named != "" && (p.Key() == "" || named == p.KeyFile() || p.Team().List.IsFormer(p.Key()))
	if !isJob && !p.HasLimitedKey() {
		return nil
	}
	client, err := planeclient.New(planeclient.Options{URL: p.URL(), RootsPEM: p.RootsPEM(), Context: c.Context()})
	if err != nil {
		return err
	}
	defer client.Close()
	if named == "" || named == p.KeyFile() {
		if lasts, err := sessionLasts(c, p, client); lasts || err != nil {
			return err
		}
	}
	key, done, err := keyring.Login(c, "FLEET_SIGN_KEY", named, p)
	if err != nil {
		return err
	}
	defer done()
	if err := logIn(c, p, client, key); err != nil || named == "" {
		return err
	}
	return p.SetKeyFile(named)
}

// sessionLasts asks the plane, because a new role or a restore ends a session early.
func sessionLasts(c *command.Call, p *operator.Plane, client *planeclient.Client) (bool, error) {
	token, err := p.Session()
	if err != nil {
		return false, nil
	}
	me, err := client.As(token).Whoami(c.Context())
	if fault.CodeOf(err) == wire.CodeLoginRequired {
		return false, nil
	}
	return me.ExpiresAt != nil && time.Until(me.ExpiresAt.Time) > renewWithin, err
}

func logIn(c *command.Call, p *operator.Plane, client *planeclient.Client, key ssh.Signer) error {
	ctx := c.Context()
	public := signerfile.Of(key.PublicKey())
	challenge, err := client.Challenge(ctx)
	if err != nil {
		return err
	}
	if keyring.NeedsTouch(key) {
		c.Notef("touch your security key to log in")
	}
	signature, err := artifact.Sign(wire.LoginMessage(challenge.Nonce, p.URL()), key, wire.NamespaceLogin)
	if err != nil {
		return err
	}
	answer, err := client.Login(ctx, wire.LoginRequest{Nonce: challenge.Nonce, URL: p.URL(), PublicKey: public.Key, Signature: string(signature)})
	if err != nil {
		return explainRefusal(fault.Of(err), p, public.Fingerprint)
	}
	if err := p.KeepLogin(ctx, p.URL(), p.RootsPEM(), public.Fingerprint, answer); err != nil {
		return err
	}
	return p.KeepKey(ctx, public.Key)
}

// ExplainLimitedKey gives a refused fleet login the hint that other commands give, if the key is a limited key of the team.
// It returns the errors of other keys unchanged.
func ExplainLimitedKey(c *command.Call, url, fingerprint string, refusal error) error {
	p, err := operator.PlaneAt(c, url)
	if err != nil || p.Key() != fingerprint || !p.HasLimitedKey() {
		return refusal
	}
	return explainRefusal(fault.Of(refusal), p, fingerprint)
}

// explainRefusal adds what the team's list says about a key that the plane has refused.
func explainRefusal(f *fault.Error, p *operator.Plane, fingerprint string) error {
	switch key, listed := teamlist.FindKey(p.Team().List.Keys(), fingerprint); {
	case f.Exit != fault.NeedPerson && f.Exit != fault.Refused, f.Code == wire.CodeServerRestored:
		return f
	case !listed:
		return f.WithSteps(remedy.Fix("the key " + fingerprint + " is not in the team; an administrator gives it access with fleet team add"))
	case key.Expired(time.Now()):
		return f.WithSteps(remedy.Fix("the key's time ran out at " + key.Limits.Until.Shown() + "; to extend it, an administrator runs").WithLine(team.EndOf(p.Team(), key).ExtendCommand(time.Now().AddDate(0, 1, 0))))
	default: // the administrator may still have the file of the first invitation
		return f.WithSteps(remedy.Fix("the team may have ended your access; if not, an administrator can run", "team", "add", key.Comment, "--invite", key.Comment+"-"+time.Now().Format(time.DateOnly)+".invite"))
	}
}
