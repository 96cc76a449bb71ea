package sshconfig

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Config is the effective configuration of one destination. Its options mean the same as in ssh_config(5).
// Tokens, variables and ~ are expanded. An algorithm list is nil unless the person configured it. The list
// modifiers "+", "-" and "^" have already been applied.
type Config struct {
	Alias    string `json:"Alias"` // the host as the person gave it
	HostName string `json:"HostName"`
	User     string `json:"User"`
	Port     int    `json:"Port"`

	// Options for authentication.
	IdentityFiles            []string `json:"IdentityFiles"`               // in ssh's order; empty if the person removed the defaults
	IdentityFileSet          bool     `json:"IdentityFileSet"`             // the person configured IdentityFile
	MissingIdentities        []string `json:"MissingIdentities,omitempty"` // files given with -i that do not exist; ssh ignores them
	CertificateFiles         []string `json:"CertificateFiles"`
	IdentitiesOnly           bool     `json:"IdentitiesOnly"`
	IdentityAgent            string   `json:"IdentityAgent"`    // socket path, or "" for none
	IdentityAgentSet         bool     `json:"IdentityAgentSet"` // the person configured IdentityAgent
	PreferredAuthentications []string `json:"PreferredAuthentications"`
	// NoPubkeyAuthentication is true for `PubkeyAuthentication no`.
	NoPubkeyAuthentication   bool     `json:"NoPubkeyAuthentication"`
	PubkeyAcceptedAlgorithms []string `json:"PubkeyAcceptedAlgorithms"`
	RequiredRSASize          int      `json:"RequiredRSASize"` // in bits; 0 means the default

	// Options for host keys.
	HostKeyAlias          string   `json:"HostKeyAlias"`
	HostKeyAlgorithms     []string `json:"HostKeyAlgorithms"`
	CASignatureAlgorithms []string `json:"CASignatureAlgorithms"`
	UserKnownHostsFiles   []string `json:"UserKnownHostsFiles"`
	GlobalKnownHostsFiles []string `json:"GlobalKnownHostsFiles"`
	RevokedHostKeys       []string `json:"RevokedHostKeys"` // files that hold public keys or a key revocation list

	// Options for the connection.
	ProxyJump     string `json:"ProxyJump"`     // as the person wrote it; see Chain
	ProxyCommand  string `json:"ProxyCommand"`  // a command line for the person's shell, with tokens expanded
	ProxyPassesFD bool   `json:"ProxyFD"`       // the option ProxyUseFdpass
	AddressFamily string `json:"AddressFamily"` // any | inet | inet6
	BindAddress   string `json:"BindAddress"`
	BindInterface string `json:"BindInterface"`
	TCPKeepAlive  bool   `json:"TCPKeepAlive"`
	// Transport is the same for all hops of a Chain. It is nil if the SSH configuration decides.
	Transport *Transport `json:"Transport,omitempty"`

	// Options for the SSH protocol.
	KexAlgorithms []string `json:"KexAlgorithms"`
	Ciphers       []string `json:"Ciphers"`
	MACs          []string `json:"MACs"`
	RekeyLimit    uint64   `json:"RekeyLimit"` // in bytes; 0 means the cipher's default

	ConnectTimeout      time.Duration `json:"ConnectTimeout"`      // 0 if not configured
	ServerAliveInterval time.Duration `json:"ServerAliveInterval"` // 0 if disabled or not configured
	ServerAliveCountMax int           `json:"ServerAliveCountMax"`

	dump            dump
	defaultsDump    dump
	expander        *expander
	sshExpandsPaths bool // see sshDefaults.sshExpandsPaths
	originText      string
	warnings        []string
	expandErr       error // any errors from expanding option values
}

// configFromResult converts the answer of ssh -G to a Config.
func configFromResult(alias string, a *queryResult, lookup func(string) (string, bool)) (*Config, error) {
	v, plain := a.dump, a.defaults.dump
	c := &Config{Alias: alias, dump: v, defaultsDump: plain, originText: a.originText, warnings: a.warnings}
	c.HostName, c.User = v.firstValue("hostname"), v.firstValue("user")

	c.Port, _ = strconv.Atoi(v.firstValue("port"))
	if c.HostName == "" || c.User == "" || c.Port < 1 || c.Port > 65535 {
		return nil, fmt.Errorf("cannot resolve %s: the output of ssh -G is missing the host, user or port", alias)
	}

	c.HostKeyAlias = v.valueUnlessNone("hostkeyalias")
	c.ProxyJump = v.valueUnlessNone("proxyjump")
	name, home := currentAccount()
	if u := plain.firstValue("user"); u != "" {
		name = u
	}

	if h := homeFromKnownHosts(plain.firstValue("userknownhostsfile")); h != "" {
		home = h
	}

	x := &expander{alias: c.Alias, hostName: c.HostName, remoteUser: c.User, hostKeyAlias: c.HostKeyAlias, port: c.Port,
		lastJumpHost: lastJumpHost(c.ProxyJump), localUser: name, home: home, localHost: localHost(), lookupEnv: lookup,
		supportsJumpToken: a.defaults.supportsJumpToken}
	c.expander, c.sshExpandsPaths = x, a.defaults.sshExpandsPaths
	var problems []error
	expanded := func(keyword, value string) string {
		s, err := x.expandOption(keyword, value, a.defaults.sshExpandsPaths)
		problems = append(problems, err)
		return s
	}

	c.loadIdentityOptions(expanded)
	c.loadHostKeyOptions(expanded)

	if p := v.valueUnlessNone("proxycommand"); p != "" {
		c.ProxyCommand = expanded("proxycommand", p)
	}
	c.ProxyPassesFD, c.TCPKeepAlive = v.isEnabled("proxyusefdpass"), !v.has("tcpkeepalive") || v.isEnabled("tcpkeepalive")
	c.AddressFamily = strings.ToLower(v.firstValue("addressfamily"))
	c.BindAddress, c.BindInterface = v.valueUnlessNone("bindaddress"), v.valueUnlessNone("bindinterface")
	c.KexAlgorithms = withMLKEMIfNearDefaults(c.configuredAlgorithms("kexalgorithms"), plain.firstValue("kexalgorithms"))
	c.Ciphers = c.configuredAlgorithms("ciphers")
	c.MACs = c.configuredAlgorithms("macs")
	limit, _, _ := strings.Cut(v.firstValue("rekeylimit"), " ")
	c.RekeyLimit, _ = strconv.ParseUint(limit, 10, 64)
	c.ConnectTimeout = v.durationValue("connecttimeout")
	c.ServerAliveInterval = v.durationValue("serveraliveinterval")
	c.ServerAliveCountMax, _ = strconv.Atoi(v.firstValue("serveralivecountmax"))
	c.expandErr = errors.Join(problems...)
	return c, nil
}

func (c *Config) loadIdentityOptions(expanded func(keyword, value string) string) {
	v := c.dump
	c.IdentityFileSet = !slices.Equal(v.values("identityfile"), c.defaultsDump.values("identityfile"))
	for _, p := range v.values("identityfile") {
		if !isNone(p) {
			c.IdentityFiles = append(c.IdentityFiles, expanded("identityfile", p))
		}
	}

	for _, p := range v.values("certificatefile") {
		if !isNone(p) {
			c.CertificateFiles = append(c.CertificateFiles, expanded("certificatefile", p))
		}
	}

	c.IdentitiesOnly = v.isEnabled("identitiesonly")
	agent := v.firstValue("identityagent")
	c.IdentityAgentSet = agent != ""
	if c.IdentityAgent = expanded("identityagent", agent); isNone(c.IdentityAgent) {
		c.IdentityAgent = ""
	}

	if p := v.valueUnlessNone("preferredauthentications"); p != "" {
		c.PreferredAuthentications = strings.Split(p, ",")
	}

	auth := strings.ToLower(v.firstValue("pubkeyauthentication"))
	c.NoPubkeyAuthentication = auth == "no" || auth == "false"
	c.PubkeyAcceptedAlgorithms = c.configuredAlgorithms("pubkeyacceptedalgorithms")
	if c.PubkeyAcceptedAlgorithms == nil {
		c.PubkeyAcceptedAlgorithms = c.configuredAlgorithms("pubkeyacceptedkeytypes") // the name before OpenSSH 8.5
	}
	c.RequiredRSASize, _ = strconv.Atoi(v.firstValue("requiredrsasize"))
}

func (c *Config) loadHostKeyOptions(expanded func(keyword, value string) string) {
	c.HostKeyAlgorithms, c.CASignatureAlgorithms = c.configuredAlgorithms("hostkeyalgorithms"), c.configuredAlgorithms("casignaturealgorithms")
	for keyword, list := range map[string]*[]string{"userknownhostsfile": &c.UserKnownHostsFiles, "globalknownhostsfile": &c.GlobalKnownHostsFiles,
		"revokedhostkeys": &c.RevokedHostKeys} {
		for _, p := range splitFileList(c.dump.firstValue(keyword)) {
			if p != "" && !isNone(p) {
				*list = append(*list, expanded(keyword, p))
			}
		}
	}
}

// configuredAlgorithms returns a list of algorithms, or nil if the person configured none.
func (c *Config) configuredAlgorithms(keyword string) []string {
	s := c.dump.firstValue(keyword)
	if s == "" || s == c.defaultsDump.firstValue(keyword) {
		return nil
	}
	return strings.Split(s, ",")
}

// maxDurationSeconds caps configured durations, in seconds, so that they cannot overflow a time.Duration.
const maxDurationSeconds = 7 * 24 * 60 * 60

func (d dump) durationValue(keyword string) time.Duration {
	n, err := strconv.Atoi(d.firstValue(keyword))
	if err != nil || n < 0 {
		return 0
	}
	return time.Duration(min(n, maxDurationSeconds)) * time.Second
}

// expandOption expands an option value that ssh -G printed. If "expands" is true (OpenSSH 8.4 and later), ssh has
// already expanded IdentityAgent and UserKnownHostsFile. A second expansion would remove their percent signs,
// so it is skipped.
func (e *expander) expandOption(keyword, s string, expands bool) (string, error) {
	if isNone(s) {
		return s, nil
	}

	switch keyword {
	case "identityfile", "certificatefile":
		return e.expandPath(s)
	case "identityagent":
		return e.agentSocket(s, expands)
	case "userknownhostsfile":
		if expands {
			return s, nil
		}
		return e.expandPath(s)
	case "globalknownhostsfile":
		return e.expandTilde(s)
	case "proxycommand":
		return e.expandProxyCommand(s)
	}

	return s, nil
}

// KnownHostsFiles returns the person's and the system's known_hosts files.
func (c *Config) KnownHostsFiles() []string {
	return slices.Concat(c.UserKnownHostsFiles, c.GlobalKnownHostsFiles)
}

// KnownHostsName returns the name used to look up the host key. This is HostKeyAlias if set. Otherwise it is the
// host name, or "[host]:port" for a port other than 22.
func (c *Config) KnownHostsName() string {
	if c.HostKeyAlias != "" {
		return c.HostKeyAlias
	}
	if c.Port == 22 {
		return strings.ToLower(c.HostName)
	}
	return "[" + strings.ToLower(c.HostName) + "]:" + strconv.Itoa(c.Port)
}

// String returns the destination as user@host:port.
func (c *Config) String() string { return c.User + "@" + hostPort(c.HostName, c.Port) }

// DescribeOrigin returns a text for -v that says whether the configuration came from `ssh -G` or from the cache. If the
// configuration could not be cached, the text says why.
func (c *Config) DescribeOrigin() string { return c.originText }

// Warnings returns the warnings that ssh printed.
func (c *Config) Warnings() []string { return c.warnings }

// DefaultKeyFileNames returns the files in ~/.ssh that ssh tries if no IdentityFile is set.
func DefaultKeyFileNames() []string {
	return []string{"id_rsa", "id_ecdsa", "id_ecdsa_sk", "id_ed25519", "id_ed25519_sk"}
}

// resolveWithoutSSH resolves a plain destination without an ssh program. It cannot resolve
// aliases.
func (r Resolver) resolveWithoutSSH(d Destination, f Flags, why error) (*Config, error) {
	if f.ConfigFile != "" || f.ProxyJump != "" || len(f.Options) > 0 {
		return nil, noSSHError("cannot read an ssh configuration", why)
	}

	name, home := currentAccount()
	if f.User != "" {
		d.User = f.User
	}

	if d.User == "" {
		if !isIPAddress(d.Host) {
			return nil, noSSHError("cannot resolve the alias "+d.Host, why)
		}
		if d.User = name; name == "" {
			return nil, noSSHError("cannot choose the user for "+d.Host, why)
		}
	}

	if f.Port != 0 {
		d.Port = f.Port
	}

	c := &Config{Alias: d.Host, HostName: d.Host, User: d.User, Port: 22, AddressFamily: "any", TCPKeepAlive: true,
		IdentityFileSet: len(f.IdentityFiles) > 0, IdentityAgent: r.Getenv("SSH_AUTH_SOCK"), ServerAliveCountMax: 3,
		GlobalKnownHostsFiles: []string{"/etc/ssh/ssh_known_hosts", "/etc/ssh/ssh_known_hosts2"}, originText: why.Error() + ", so no configuration was read"}
	if d.Port != 0 {
		c.Port = d.Port
	}

	x := &expander{alias: c.Alias, hostName: c.HostName, remoteUser: c.User, port: c.Port, localUser: name, home: home,
		localHost: localHost(), lookupEnv: r.lookupEnv}
	for _, p := range f.IdentityFiles {
		p, err := x.expandPath(p)
		if err != nil {
			return nil, err
		}
		c.IdentityFiles = append(c.IdentityFiles, p)
	}

	if filepath.IsAbs(home) {
		dir := filepath.Join(home, ".ssh")
		if !c.IdentityFileSet {
			for _, n := range DefaultKeyFileNames() {
				c.IdentityFiles = append(c.IdentityFiles, filepath.Join(dir, n))
			}
		}
		c.UserKnownHostsFiles = []string{filepath.Join(dir, "known_hosts"), filepath.Join(dir, "known_hosts2")}
	}

	c.dump = c.asDump()
	return c, nil
}

// asDump formats the values that are known without ssh as ssh -G would print them.
func (c *Config) asDump() dump {
	var b strings.Builder
	line := func(keyword, value string) { fmt.Fprintf(&b, "%s %s\n", keyword, value) }
	line("host", c.Alias)
	line("user", c.User)
	line("hostname", c.HostName)
	line("port", strconv.Itoa(c.Port))
	line("addressfamily", c.AddressFamily)
	for _, p := range c.IdentityFiles {
		line("identityfile", p)
	}

	line("globalknownhostsfile", strings.Join(c.GlobalKnownHostsFiles, " "))
	if len(c.UserKnownHostsFiles) > 0 {
		line("userknownhostsfile", strings.Join(c.UserKnownHostsFiles, " "))
	}

	return parseDump(b.String())
}

// withMLKEMIfNearDefaults adds ML-KEM to a list that only adjusts the defaults of an ssh without it, as "KexAlgorithms
// -diffie-hellman-*" does. Such an ssh reaches a post-quantum server with sntrup761, which fleet lacks. ssh -G does not
// show how a list was written, so a list counts as adjusted if it starts like the defaults.
func withMLKEMIfNearDefaults(configured []string, defaults string) []string {
	const mlkem, sameStart = "mlkem768x25519-sha256", 3
	if len(configured) < sameStart || strings.Contains(defaults, mlkem) {
		return configured
	}
	if !strings.HasPrefix(defaults, strings.Join(configured[:sameStart], ",")+",") {
		return configured
	}
	return append([]string{mlkem}, configured...)
}
