package factory

import (
	"cmp"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/workstation/localstate"
)

// Identity says who is acting: a job, a token, or else the user who has logged in on this workstation.
type Identity struct {
	// JobInvitation is the invitation in InviteVariable, or nil.
	JobInvitation *invitation.Invitation
	// TokenFile has the automation token that replaces a login, or is empty.
	TokenFile string

	signKeyFlag string          // of --sign-key
	flagKey     *keyring.Source // nil without --sign-key
	envKey      *keyring.Source // nil without KeyVariable
}

// HasAutomationToken reports whether an automation token replaces the login.
func (who Identity) HasAutomationToken() bool { return who.TokenFile != "" }

func identityOf(c *command.Call, globals cmdflags.Globals) (who Identity, err error) {
	who.TokenFile = globals.TokenFile
	who.envKey = keyFromEnv(c)
	c.Bind(command.Flags{keyring.SignKeyFlag(&who.signKeyFlag)})
	if who.signKeyFlag != "" {
		who.flagKey = keyring.NewSource("--sign-key", who.signKeyFlag)
	}

	value := c.Getenv(InviteVariable)
	if value == "" {
		return who, nil
	}
	if !globals.TokenFileGiven { // a token in config.toml belongs to the account's owner
		who.TokenFile = ""
	}

	who.JobInvitation, err = readJobInvitation(value)
	return who, err
}

// JobKey returns the key with which the job logs in. JobInvitation must be set.
func (who Identity) JobKey() *keyring.Source {
	return cmp.Or(who.envKey, who.flagKey, keyring.NewSource(KeyVariable, "", who.JobInvitation.SSHKeyFingerprints...))
}

// SigningKey returns the key that signs for a command. "named" is the value of --sign-key. The caller must close the key.
func SigningKey(c *Call, p *localstate.Plane, named string) *keyring.Key {
	return &keyring.Key{Call: c.Call, Plane: p, Source: c.Factory.Identity.signingKey(p, named)}
}

func (who Identity) signingKey(p *localstate.Plane, named string) *keyring.Source {
	switch {
	case named != "" && named == who.signKeyFlag: // it may be a pipe, which the command can read only once
		return who.flagKey
	case named != "":
		return keyring.NewSource("--sign-key", named)
	case who.JobInvitation != nil:
		return who.JobKey()
	case who.isLoggedInWithEnvKey(p):
		return who.envKey
	}
	return keyring.NewSource("--sign-key", "")
}

// depotPassKey returns the SSH key that requests a depot pass. It can differ from the login key, because a job without an
// invitation needs the pass before it has logged in.
func (who Identity) depotPassKey(p *localstate.Plane) *keyring.Source {
	if who.flagKey == nil && who.envKey != nil && !hasFullKeyLogin(p) {
		return who.envKey
	}
	return who.signingKey(p, who.signKeyFlag)
}

// isLoggedInWithEnvKey reports whether the stored login belongs to the key in KeyVariable.
func (who Identity) isLoggedInWithEnvKey(p *localstate.Plane) bool {
	return who.envKey != nil && p.Login().KeyFingerprint() != "" && who.envKey.Fingerprint() == p.Login().KeyFingerprint()
}

func hasFullKeyLogin(p *localstate.Plane) bool {
	return p.Login().KeyFingerprint() != "" && !p.Login().HasLimitedKey()
}

// DescribeIdentitySource says where the identity and its key come from. A token has no key.
func (f *Factory) DescribeIdentitySource(p *localstate.Plane) (identity, key string) {
	switch who := f.Identity; {
	case who.HasAutomationToken():
		return f.tokenSettingSource() + " (" + who.TokenFile + ")", ""
	case who.JobInvitation != nil:
		return describeInviteVariable(f.rootCall.Getenv(InviteVariable)), who.JobKey().DescribeOrigin()
	case who.isLoggedInWithEnvKey(p):
		return "the login of the key in " + KeyVariable, who.envKey.DescribeOrigin()
	}
	return "the last fleet login on this workstation", keyring.NewSource("--key of that login", p.Login().KeyFile()).DescribeOrigin()
}

// tokenSettingSource returns the flag, the variable or the file that names the token.
func (f *Factory) tokenSettingSource() string {
	settings, _ := EffectiveSettings(f.rootCall) // the command has read the same files
	for _, s := range settings {
		if s.Key == "token_file" {
			return s.FromName
		}
	}
	return "the configuration"
}
