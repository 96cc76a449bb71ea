package sshconfig

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

func testExpander() *expander {
	env := map[string]string{"HOME": "/env/home", "A": "~/%h", "SSH_AUTH_SOCK": "/run/agent"}
	return &expander{alias: "box", hostName: "h.example", remoteUser: "u", port: 2001, lastJumpHost: "hop", localUser: "me", home: "/home/me",
		localHost: "laptop.lan", lookupEnv: func(k string) (string, bool) { v, set := env[k]; return v, set }, supportsJumpToken: true}
}

func TestTokensAreExpanded(t *testing.T) {
	p := testExpander()
	for in, want := range map[string]string{
		"%%": "%", "%d": "/home/me", "%h": "h.example", "%j": "hop", "%k": "box", "%L": "laptop", "%l": "laptop.lan",
		"%n": "box", "%p": "2001", "%r": "u", "%u": "me", "a%hb%%c": "ah.exampleb%c", "%%h": "%h",
		"${HOME}/x": "/env/home/x", "${A}": "~/%h", "$HOME": "$HOME", "a$": "a$", "~": "/home/me/", "~/x": "/home/me/x", "~//x": "/home/me/x",
		"x~": "x~", "": "",
	} {
		if got, err := p.expandPath(in); err != nil || got != want {
			t.Errorf("%q: %q, %v, want %q", in, got, err, want)
		}
	}

	for _, in := range []string{"%", "a%", "%Q", "%T", "%f", "${", "${}", "${NOBODY_SET_THIS}", "~nobody-by-this-name/x"} {
		if got, err := p.expandPath(in); err == nil {
			t.Errorf("%q: %q, want an error", in, got)
		}
	}
}

// ProxyCommand supports only a few tokens and no variables. A host or user name with shell metacharacters is
// rejected.
func TestProxyCommandSupportsFewTokens(t *testing.T) {
	p := testExpander()
	if got, err := p.expandProxyCommand("relay %h:%p %r %n %k %% ${HOME}"); err != nil || got != "relay h.example:2001 u box box % ${HOME}" {
		t.Errorf(`command: got %q, error %v; want "relay h.example:2001 u box box %% ${HOME}" and no error`, got, err)
	}

	for _, in := range []string{"%u", "%d", "%C", "%i", "%l", "%j"} {
		if got, err := p.expandProxyCommand(in); err == nil {
			t.Errorf("%s: command(in): got %q, want an error", in, got)
		}
	}

	for _, bad := range []string{"a;b", "$(x)", "a b", "`x`", "-oX", "a'b", "x\n", `x\`} {
		for _, field := range []*string{&p.hostName, &p.remoteUser, &p.alias} {
			old := *field
			if *field = bad; isShellUnsafe(bad) {
				if got, err := p.expandProxyCommand("relay %h"); err == nil {
					t.Errorf("%q was accepted in a proxy command: %s", bad, got)
				}
			} else {
				t.Errorf("unsafe(%q) = false, want true", bad)
			}
			*field = old
		}
	}
}

func TestIdentityAgentIsExpanded(t *testing.T) {
	p := testExpander()
	for in, want := range map[string]string{"": "/run/agent", "SSH_AUTH_SOCK": "/run/agent", "none": "", "NONE": "", "$SSH_AUTH_SOCK": "/run/agent",
		"$NOBODY": "", "/run/%r": "/run/u", "~/a": "/home/me/a", "${HOME}/a": "/env/home/a"} {
		if got, err := p.agentSocket(in, false); err != nil || got != want {
			t.Errorf("%q: %q, %v, want %q", in, got, err, want)
		}
	}

	if got, err := p.agentSocket("/run/%h", true); err != nil || got != "/run/%h" {
		t.Error("a value that ssh had expanded was expanded again:", got, err)
	}
	if got, err := p.agentSocket("$a-b", false); err == nil {
		t.Errorf(`agent("$a-b", false): got %v, want an error`, got)
	}
}

// OpenSSH before 9.6 does not support %j, and leaves the jump host out of the hash %C.
func TestJumpTokenByVersionOfSSH(t *testing.T) {
	p := testExpander()
	with, err := p.expandPath("%C")
	if err != nil {
		t.Fatal(err)
	}

	p.supportsJumpToken = false
	without, err := p.expandPath("%C")
	if err != nil || with == without {
		t.Fatalf(`file("%%C"): got with %v, error %v; want with other than %v and no error`, with, err, without)
	}

	if _, err := p.expandPath("%j"); err == nil || !strings.Contains(err.Error(), "9.6") {
		t.Errorf(`file("%%j"): got %v, want an error containing "9.6"`, err)
	}

	p.lastJumpHost = ""
	if got := p.connectionHash(true); got != without {
		t.Error("without a jump host, %C depends on supportsJumpToken")
	}
}

func TestTokenSupportByVersionOfSSH(t *testing.T) {
	base := "host host\nuser u\nhostname host\nport 22\n"
	p := expander{localHost: localHost(), hostName: "host", remoteUser: "u", port: 22, lastJumpHost: placeholderJump}
	for what, c := range map[string]struct {
		text             string
		expands, jumping bool
	}{
		"9.6 and later": {base + "controlpath " + p.connectionHash(true) + "\nidentityagent %\nproxyjump jump\n", true, true},
		"8.4 to 9.5":    {base + "controlpath " + p.connectionHash(false) + "\nidentityagent %\nproxyjump jump\n", true, false},
		"7.3 to 8.3":    {base + "controlpath " + p.connectionHash(false) + "\nidentityagent %%\nproxyjump jump\n", false, false},
		"before 7.3":    {base, false, false},
	} {
		d := parseDefaults(c.text)
		if d.sshExpandsPaths != c.expands || d.supportsJumpToken != c.jumping || d.dump.has("proxyjump") || d.dump.has("controlpath") || d.dump.has("identityagent") {
			t.Errorf("%s: parseDefaults(c.text): got %+v, want this version's token support and none of the probe's settings", what, d)
		}
	}
}

// Every token expands to the same value as in ssh.
func TestTokensAgreeWithSSH(t *testing.T) {
	needSSH(t)
	r := Resolver{Getenv: os.Getenv}
	c, err := r.ResolveForDisplay(t.Context(), "box", Flags{
		ConfigFile: "/dev/null",
		ProxyJump:  "one,u@two:7",
		Options:    []string{"HostName=h.example", "User=ann", "Port=2001", "HostKeyAlias=k"},
	})
	if err != nil {
		t.Fatal(err)
	}

	for token := range strings.SplitSeq("%% %C %d %h %i %j %k %L %l %n %p %r %u", " ") {
		out, err := exec.CommandContext(t.Context(), "ssh", "-G", "-F", "/dev/null", "-J",
			"one,u@two:7", "-o", "HostName=h.example", "-o", "User=ann", "-o", "Port=2001",
			"-o", "HostKeyAlias=k", "-o", "ControlPath=/x/"+token, "box").Output()
		got, xerr := c.expander.expandPath("/x/" + token)
		switch {
		case err != nil && xerr == nil:
			t.Errorf("%s became %q, but ssh does not support it", token, got)
		case err == nil && (xerr != nil || got != parseDump(string(out)).firstValue("controlpath")):
			t.Errorf("%s: %q, %v; ssh says %q", token, got, xerr, parseDump(string(out)).firstValue("controlpath"))
		}
	}
}

func TestHomeOfExtractsHomeDirectory(t *testing.T) {
	for in, want := range map[string]string{
		"/home/me/.ssh/known_hosts /home/me/.ssh/known_hosts2":   "/home/me",
		"/home/a b/.ssh/known_hosts /home/a b/.ssh/known_hosts2": "/home/a b",
		"/root/.ssh/known_hosts /root/.ssh/known_hosts2":         "/root",
		"//.ssh/known_hosts //.ssh/known_hosts2":                 "/",
		"~/.ssh/known_hosts ~/.ssh/known_hosts2":                 "",
		"":                                                       "",
		"x":                                                      "",
		"/known_hosts2":                                          "",
		"/ /known_hosts2":                                        "",
	} {
		if got := homeFromKnownHosts(in); got != want {
			t.Errorf("%q: %q, want %q", in, got, want)
		}
	}
}

func TestSplitFilesKeepsNamesWithSpaces(t *testing.T) {
	for in, want := range map[string]string{
		"/a /b": "/a|/b", "/a b /c": "/a b|/c", "none": "none", "a b": "a|b", "~/a %d/b ${X}/c": "~/a|%d/b|${X}/c", "/a  b": "/a  b", "": "",
	} {
		if got := strings.Join(splitFileList(in), "|"); got != want {
			t.Errorf("%q: %q, want %q", in, got, want)
		}
	}
}

func FuzzTokens(f *testing.F) {
	for _, s := range []string{"~/%h", "${HOME}/%%", "%C", "${", "%", "~x/y", "$A", "a${A}b%n"} {
		f.Add(s)
	}

	f.Fuzz(func(t *testing.T, s string) {
		p := testExpander()
		got, err := p.expandPath(s)
		if err == nil && !strings.ContainsAny(s, "%$~") && got != s {
			t.Fatalf("%q became %q", s, got)
		}

		// Expansion restores escaped percent signs, and leaves a dollar sign alone if no brace follows it.
		plain := strings.NewReplacer("%", "%%", "${", "$ {").Replace(s)
		want := strings.ReplaceAll(s, "${", "$ {")
		if got, err := p.expand(plain, tokensCommon, true); err != nil || got != want {
			t.Fatalf("%q → %q, %v", plain, got, err)
		}

		p.expandProxyCommand(s)
		p.agentSocket(s, false)
	})
}

func FuzzDump(f *testing.F) {
	f.Add("host x\nuser u\nhostname x\nport 22\nidentityfile ~/a\nuserknownhostsfile /a b /c\n")
	f.Add("user u\nhostname h\nport 70000\n")
	f.Add("canonicalizePermittedcnames none\nipqos\n\n x\n")

	f.Fuzz(func(t *testing.T, text string) {
		d := parseDump(text)
		n := 0
		for _, l := range d.lines {
			if l.Keyword == "" || l.Keyword != strings.ToLower(l.Keyword) {
				t.Fatalf("keyword %q", l.Keyword)
			}
		}

		seen := map[string]bool{}
		for _, l := range d.lines {
			if !seen[l.Keyword] {
				n += len(d.values(l.Keyword))
			}
			seen[l.Keyword] = true
		}

		if n != len(d.lines) {
			t.Fatal("a line was lost")
		}

		c, err := configFromResult("box", &queryResult{dump: d, defaults: parseDefaults(text)}, func(string) (string, bool) { return "x", true })
		if err != nil {
			return
		}
		if c.Port < 1 || c.Port > 65535 || c.HostName == "" || c.User == "" || c.ConnectTimeout < 0 {
			t.Fatalf("configFromResult: got %+v, want a valid port, host, user and timeout", c)
		}

		c.AsJSONObject()
		c.IgnoredOptions()
		if len(c.ExpandedLines()) != len(d.lines) {
			t.Fatal("a field was lost")
		}
	})
}

func FuzzDefaults(f *testing.F) {
	f.Add("user u\nuserknownhostsfile /h/.ssh/known_hosts /h/.ssh/known_hosts2\nidentityagent %\n")
	f.Fuzz(func(t *testing.T, text string) {
		d := parseDefaults(text)
		if h := homeFromKnownHosts(d.dump.firstValue("userknownhostsfile")); h != "" && !strings.HasPrefix(h, "/") {
			t.Fatalf("homeFromKnownHosts: got %q, want nothing or an absolute path", h)
		}
		parseTrace(text)
	})
}
