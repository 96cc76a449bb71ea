package proxy

import "fleet.example/fleet/core/secret"

// These keywords are accepted in place of a proxy URL.
const (
	Off          = "off"   // connect directly
	FromLoginEnv = "login" // use the proxy variables from the account's login environment
)

// Choice is the proxy configuration that a person has requested. The zero value means no preference.
type Choice struct {
	URLOrKeyword secret.Text // a URL, Off or FromLoginEnv
	NoProxy      *string     // if nil, NO_PROXY from the login environment is used
}

// SettingToStore returns the setting that a machine should store, or nil to keep the current one. "stored" is
// the current setting, or nil if there is none.
func (c Choice) SettingToStore(login Setting, stored *Setting) *Setting {
	s := login
	if c.NoProxy != nil {
		s.NoProxy, s.IsExplicit = *c.NoProxy, true
	}

	switch c.URLOrKeyword.Reveal() {
	case "":
		hasExplicitSetting := stored != nil && stored.IsExplicit
		if login.URL.Empty() || hasExplicitSetting {
			return nil
		}
	case FromLoginEnv:
	case Off:
		s = Setting{IsExplicit: true}
	default:
		s.URL, s.IsExplicit = c.URLOrKeyword, true
	}

	return &s
}

// InstallingEnvVar is set when fleet install runs Choice.AgentdArgs. Unlike a flag, it does not disturb an older agentd.
const InstallingEnvVar = "FLEET_INSTALLING"

// AgentdArgs returns the arguments and standard input for the agentd command that applies the choice.
func (c Choice) AgentdArgs() (args []string, stdin []byte) {
	if c.URLOrKeyword.Empty() {
		return []string{"proxy", "detect"}, nil
	}
	args = []string{"proxy", "set", "--proxy-file=-"}
	if c.NoProxy != nil {
		args = append(args, "--no-proxy", *c.NoProxy)
	}
	return args, []byte(c.URLOrKeyword.Reveal())
}
