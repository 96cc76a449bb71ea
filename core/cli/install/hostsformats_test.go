package install

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/saved"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/text/phrase"
)

// hostsIn reads a hosts file, and returns one line for each host, or the error. The notes follow.
func hostsIn(t testing.TB, name string, content []byte) string {
	file := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(file, content, 0o600); err != nil {
		t.Fatal(err)
	}

	var got, notes strings.Builder
	c := &command.Call{Stdin: strings.NewReader(""), Stderr: command.NewText(&notes)}
	hosts, err := readHosts(t.Context(), c, install.Options{Labels: map[string]string{}}, file)
	if err != nil {
		return err.Error()
	}

	for _, h := range hosts {
		fmt.Fprintln(&got, strings.Join(strings.Fields(h.Host+" "+h.MachineName+" "+phrase.FormatPairs(h.Labels)+" "+strings.Join(h.SSHFlags.IdentityFiles, " ")), " "))
	}

	return got.String() + notes.String()
}

func TestHostsFileTakesRanges(t *testing.T) {
	for text, want := range map[string]string{
		"ops@web[09:10].lan:2222 name=shop-[1-2] label.a=b\n[fe80::1]:22\n": "ops@web09.lan:2222 shop-1 a=b\nops@web10.lan:2222 shop-2 a=b\n[fe80::1]:22\n",
		"web[1:3] name=shop[1:2]\n":                                         "must expand to 3 names, one per host",
		"web[1:3] name=shop\n":                                              "already uses the name shop",
		"web[3:1]\n":                                                        "cannot expand",
		"host\n":                                                            "host\n",
	} {
		if got := hostsIn(t, "hosts", []byte(text)); !strings.Contains(got, want) {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestHostsFileAsSpreadsheetsSaveIt(t *testing.T) {
	const table = "Name,Host,User,Port,label.env,Notes\nweb-1,10.0.0.5,ops,2222,prod,\"first, and\nsecond\"\n,,,,,\ndb,::1,,22,,\n"
	const want = "ops@10.0.0.5:2222 web-1 env=prod\n[::1]:22 db\nignoring column \"Notes\"; to use it as a label, name it label.KEY\n"
	for _, text := range []string{
		table,
		strings.ReplaceAll(table, ",", ";"),
		strings.ReplaceAll(table, ",", "\t"),
		"sep=;\n" + strings.ReplaceAll(table, ",", ";"),
	} {
		for name, content := range saved.Forms(text) {
			if got := hostsIn(t, "hosts.txt", []byte(content)); got != want {
				t.Errorf("%s: got %q", name, got)
			}
		}
	}

	if got := hostsIn(t, "hosts.csv", []byte("host,name\n,web\na,b,c\n")); !strings.Contains(got,
		"line 2 of the hosts file: the host is missing") || !strings.Contains(got, "line 3") {
		t.Errorf("got %q", got)
	}
}

func TestHostsFileFromAnsible(t *testing.T) {
	tier.Slow(t)
	if _, err := exec.LookPath("ansible-inventory"); err != nil {
		t.Skip("needs ansible-inventory")
	}

	const inventory = `here ansible_connection=local
[web]
web[1:2] ansible_port=2222
[db]
main ansible_host=10.0.0.9 ansible_ssh_private_key_file=/keys/db ansible_password=hushed
10.0.0.10
[prod:children]
web
[all:vars]
ansible_user=ops
`

	const want = `ops@10.0.0.10 group.db=yes
ops@10.0.0.9 main group.db=yes /keys/db
ops@web1:2222 web1 group.prod=yes group.web=yes
ops@web2:2222 web2 group.prod=yes group.web=yes
skipped hosts that Ansible does not reach over SSH: here
ignoring these inventory variables: ansible_password
`

	t.Setenv("HOME", t.TempDir())
	t.Setenv("LC_ALL", "C")
	if got := hostsIn(t, "hosts", []byte(inventory)); strings.ReplaceAll(got, "yes,", "yes ") != want {
		t.Errorf("got\n%s", got)
	}

	const static = `{"all": {"children": {"web": {"hosts": {"web1": {"ansible_host": "10.0.0.5"}}}}}}`
	for _, name := range []string{"hosts.json", "HOSTS.JSON"} {
		if got, want := hostsIn(t, name, []byte(static)), "10.0.0.5 web1 group.web=yes\n"; got != want {
			t.Errorf("the static inventory %s: got %q, want %q", name, got, want)
		}
	}
}

func TestHostsFileExplainsWhatItCannotUse(t *testing.T) {
	const warning = `10.0.0.5` + "\n" + `warning: ignoring invalid machine names, so these hosts get default names: "web 1"`
	for _, c := range []struct{ name, text, want string }{
		{"name in a table", "host,ip\nweb 1,10.0.0.5\n", warning},
		{"name in an inventory", `{"all": ["web 1"], "_meta": {"hostvars": {"web 1": {"ansible_host": "10.0.0.5"}}}}`, warning},
		{"label value", "web 'label.site=New York'", `invalid label "site=New York": a value can have`},
		{"other JSON", `{"version": 4}`, "unexpected JSON number"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := hostsIn(t, "hosts", []byte(c.text)); !strings.Contains(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

const listedInventory = `{"_meta": {"hostvars": {"a": {"ansible_host": "{{ lookup }}"}}}, "all": {"children": ["g"]}, "g": {"hosts": ["a"], "children": ["all"]}}`

func TestInventoryWithTemplateIsRefused(t *testing.T) {
	if got := hostsIn(t, "hosts.json", []byte(listedInventory)); !strings.Contains(got, "the host a of the hosts file: ansible_host is a template") {
		t.Errorf("got %q", got)
	}
}

func TestInventoryWithCommentInValueIsRefused(t *testing.T) {
	for name, value := range map[string]string{
		"ansible_user":             "bob  # checked",
		"ansible_host":             "10.0.0.9 ; moved",
		"ansible_port":             "# default",
		"ansible_private_key_file": "/keys/db # new",
	} {
		listed := fmt.Sprintf(`{"_meta": {"hostvars": {"a": {%q: %q}}}, "g": {"hosts": ["a"]}}`, name, value)
		if got := hostsIn(t, "hosts.json", []byte(listed)); !strings.Contains(got, name) || !strings.Contains(got, "move the comment") {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

func FuzzHostsFormats(f *testing.F) {
	f.Add(listedInventory)
	f.Add("host;name\nweb[1:3];w[1:3]\n")
	f.Fuzz(func(t *testing.T, text string) {
		c := &command.Call{Stderr: command.NewText(io.Discard)}
		base := install.Options{Labels: map[string]string{}}
		hosts, _ := parseInventory(c, base, []byte(text), ansibleDefaults{})
		if isHostsCSV("hosts.csv", []byte(text)) {
			hosts, _ = parseHostsCSV(c, base, []byte(text))
		}
		for _, h := range hosts {
			if err := cmp.Or(checkHost(h.Host), checkNameAndLabels(h.MachineName, h.Labels)); err != nil {
				t.Errorf("%q is accepted: %v", h.Host, err)
			}
		}
	})
}

func TestJoinedExportsGiveNoHostCalledHost(t *testing.T) {
	const first = "host,user\na,bob\n"
	if got, want := hostsIn(t, "hosts.csv", []byte(first+"\ufeffHost,User\nb,mo\n")), hostsIn(t, "hosts.csv", []byte(first+"b,mo\n")); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	if got := hostsIn(t, "hosts.csv", []byte(first+"user,host\nmo,b\n")); !strings.Contains(got, "line 3 of the hosts file: unexpected second header") {
		t.Errorf("with swapped columns: got %q", got)
	}
}

func TestInventoryGivesTheAccountThatAnsibleUses(t *testing.T) {
	tier.Slow(t)
	const listed = `{"_meta": {"hostvars": {"a": {"ansible_user": "root", "ansible_ssh_user": "bob", "ansible_host": {"__ansible_unsafe": "10.0.0.9"}}}}, "all": {"hosts": ["a"]}}`
	if got := hostsIn(t, "hosts.json", []byte(listed)); !strings.HasPrefix(got, "bob@10.0.0.9 a") {
		t.Errorf("got %q", got)
	}

	if _, err := exec.LookPath("ansible-inventory"); err != nil {
		t.Skip("needs ansible-inventory")
	}

	home := t.TempDir()
	if err := os.WriteFile(home+"/.ansible.cfg", []byte("[defaults]\nremote_user = deploy\nremote_port = 2222\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	t.Setenv("HOME", home)
	t.Setenv("LC_ALL", "C.UTF-8")
	got := hostsIn(t, "hosts", []byte("[web]  # the shop\na\nb ansible_user=bob\n"))
	if !strings.Contains(got, "deploy@a:2222 a") || !strings.Contains(got, "bob@b:2222 b") {
		t.Errorf("with ansible.cfg: got\n%s", got)
	}

	t.Setenv("ANSIBLE_SSH_ARGS", "-F ssh.cfg")
	if got := hostsIn(t, "hosts", []byte("[web]\na\n")); !strings.Contains(got, "cannot determine how to reach the host") {
		t.Errorf("with a route in Ansible's settings: got\n%s", got)
	}
}

func TestInventoryFollowsJumpHost(t *testing.T) {
	for args, want := range map[string]string{
		"-J ops@gate:22":                                             "ops@gate:22 false",
		"-o ProxyJump=a,b -C":                                        "a,b true",
		`-C -o "proxyjump gate"`:                                     "gate true",
		`-o ProxyCommand="ssh -W %h:%p -q ops@gate"`:                 "ops@gate false",
		`-o ProxyCommand="ssh -J a b nc %h %p"`:                      "a,b false",
		`-o ProxyCommand="ssh -p 2222 -W %h:%p -q ops@gate"`:         "ops@gate:2222 false",
		`-o 'ProxyCommand ssh gate -l ops -qW [%h]:%p -i key'`:       "ops@gate true",
		`-oProxyCommand="/usr/bin/ssh -oPort=2 gate 'nc -q0 %h %p'"`: "gate:2 false",
		"-o ProxyCommand=none":                                       "none false",
		"-o StrictHostKeyChecking=no":                                " true",
		"-J {{ gate }}":                                              "refused",
		"-F ssh.cfg":                                                 "refused",
		`-o ProxyCommand="aws ssm start-session --target %h"`:        "refused",
		`-o ProxyCommand="ssh -W other:22 gate"`:                     "refused",
		`-o ProxyCommand="ssh -W %h:%p $(gate)"`:                     "refused",
		`-o ProxyCommand="ssh -F ssh.cfg -W %h:%p gate"`:             "refused",
		`-o ProxyCommand="ssh -W %h:%p gate`:                         "refused",
		`-o ProxyCommand=ssh -W %h:%p gate`:                          "refused",
	} {
		variables := inventoryVariables{"ansible_ssh_common_args": []byte(strconv.Quote(args))}
		route, err := variables.sshRoute(ansibleDefaults{}, sshconfig.Flags{})
		got := fmt.Sprint(route.jumpHosts, " ", route.hasOtherArgs)
		if err != nil {
			got = "refused"
		}
		if got != want {
			t.Errorf("%s: got %q, %v", args, got, err)
		}

		staysRefused := want == "refused" && !strings.Contains(args, "-F")
		if _, err := variables.sshRoute(ansibleDefaults{}, sshconfig.Flags{ConfigFile: "ssh.cfg"}); (err != nil) != staysRefused {
			t.Errorf("%s with -F: %v", args, err)
		}

		if _, err := variables.sshRoute(ansibleDefaults{}, sshconfig.Flags{ProxyJump: "gate"}); err != nil {
			t.Errorf("%s with -J: %v", args, err)
		}
	}
}

func FuzzRouteOfInventory(f *testing.F) {
	f.Add(`-o ProxyCommand="ssh -p 2222 -W %h:%p -q ops@gate"`)
	f.Fuzz(func(t *testing.T, line string) {
		if route, err := parseSSHRoute(line, false); err == nil && (strings.ContainsAny(route.jumpHosts, " $`;") || strings.HasPrefix(route.jumpHosts, "-")) {
			t.Errorf("the jump host is %q", route.jumpHosts)
		}
	})
}

func TestOrdinaryListsOfHosts(t *testing.T) {
	for text, want := range map[string]string{
		"Hostname,IP\nweb1,10.0.0.5\nweb2,\n,10.0.0.7\n": "10.0.0.5 web1\nweb2\n10.0.0.7\n",
		"IP;Hostname;Name\n10.0.0.5;web1;shop\n":         "10.0.0.5 shop\n",
		`{"web": ["a"]}`:                                 "a a group.web=yes\n",
		`{"all": {"vars": {"ansible_user": "ops", "ansible_port": 2}}, "z": {"children": ["g"], "vars": {"ansible_port": 3}},
			"g": {"hosts": ["a"], "vars": {"ansible_port": 4}}}`: "ops@a:4 a",
		`{"g": {"hosts": ["a"], "vars": {"ansible_user": "ops"}}, "_meta": {"hostvars": {"a": {"ansible_user": "mo"}}}}`: "mo@a a",
		`{"all": {"vars": {"ansible_host": "10.0.0.5"}}, "g": {"hosts": ["a"], "vars": {"ansible_ssh_common_args": "-J east"}},
			"h": {"hosts": ["b"], "vars": {"ansible_ssh_args": "-J west"}}}`: "10.0.0.5 a group.g=yes\n10.0.0.5 b group.h=yes\n",
	} {
		if got := hostsIn(t, "hosts", []byte(text)); !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %q", text, got)
		}
	}

	if !isAnsibleInventory([]byte("[web]  # the shop\nweb1\n")) {
		t.Error("a comment hides the section")
	}
}

func TestTableOfHostsCanHaveTitleAndWarnsOfCapitals(t *testing.T) {
	got := hostsIn(t, "hosts.csv", []byte("Our servers;;\n\nas of May\nHOST;NAME;LABEL.ROLE\na.lan;a;web\n"))
	if !strings.HasPrefix(got, "a.lan a ROLE=web\n") || !strings.Contains(got, "label.role") {
		t.Errorf(`hostsIn: got %q, want text starting with "a.lan a ROLE=web\n" and containing "label.role"`, got)
	}
}
