package install

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/text/nameset"
)

// This file reads hosts from an Ansible inventory. ansible-inventory parses it, because only Ansible knows all of its
// formats, its ranges and its group_vars.

// isAnsibleInventory reports whether a text has a line that only an inventory has: a section, a variable of Ansible, or YAML.
// Every such line is a mistake in fleet's own format.
func isAnsibleInventory(text []byte) bool {
	return regexp.MustCompile(`(?m)^\s*(\[[A-Za-z_][\w.-]*(:vars|:children)?\]\s*([#;].*)?$|[^#\n]*\sansible_\w+=|---\s*$|(hosts|children|plugin):)`).
		Match(text)
}

// isStaticJSONInventory reports whether a text is a YAML inventory in JSON syntax. Its hosts and children are objects, whereas
// ansible-inventory --list prints arrays.
func isStaticJSONInventory(text []byte) bool {
	var groups map[string]struct {
		Hosts    json.RawMessage `json:"hosts"`
		Children json.RawMessage `json:"children"`
	}
	if json.Unmarshal(text, &groups) != nil {
		return false
	}

	for _, group := range groups {
		if bytes.HasPrefix(group.Hosts, []byte("{")) || bytes.HasPrefix(group.Children, []byte("{")) {
			return true
		}
	}
	return false
}

const inventoryTimeout = 2 * time.Minute

func readInventory(ctx context.Context, c *command.Call, base install.Options, file string) ([]install.Options, error) {
	program, err := exec.LookPath("ansible-inventory")
	if err != nil || file == "-" {
		return nil, fault.Usagef("cannot read the Ansible inventory: it must be a file, and ansible-inventory must be installed").
			WithHint("convert it on a host that has Ansible, and pass the result to fleet: ansible-inventory -i FILE --list >hosts.json")
	}

	text, err := runAnsible(ctx, c, uppercaseExtensionEnv(file), program, "--list", "--inventory="+file)
	if err != nil {
		return nil, fault.Usagef("ansible-inventory cannot read %s: %s", file, err)
	}

	config := filepath.Join(filepath.Dir(program), "ansible-config")
	settings, err := runAnsible(ctx, c, nil, config, "dump", "--only-changed", "--type=all")
	if err != nil { // Ansible before 2.12 has no --type
		settings, err = runAnsible(ctx, c, nil, config, "dump", "--only-changed")
	}
	if err != nil {
		return nil, fault.Usagef("cannot determine which account Ansible uses, because ansible-config failed: %s", err)
	}

	return parseInventory(c, base, text, parseAnsibleDefaults(settings))
}

// uppercaseExtensionEnv returns the environment in which Ansible reads a file such as HOSTS.JSON. By default, it accepts these
// extensions only in lower case.
func uppercaseExtensionEnv(file string) []string {
	ext := filepath.Ext(file)
	if lower := strings.ToLower(ext); lower != ext && slices.Contains([]string{".json", ".yaml", ".yml"}, lower) {
		return []string{"ANSIBLE_INVENTORY_PLUGIN_EXTS=" + ext}
	}
	return nil
}

// runAnsible returns the output of one of Ansible's programs.
func runAnsible(ctx context.Context, c *command.Call, env []string, program string, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, inventoryTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, program, args...)
	// Otherwise Ansible only warns about a source that it cannot parse, and lists the rest.
	cmd.Env = append(cmd.Environ(), "ANSIBLE_INVENTORY_ANY_UNPARSED_IS_FAILED=true", "ANSIBLE_NOCOLOR=true", "PAGER=cat", "ANSIBLE_PAGER=cat")
	cmd.Env = append(cmd.Env, "LC_ALL="+utf8Locale()) // Ansible refuses to start with any other encoding
	cmd.Env = append(cmd.Env, env...)
	cmd.Stderr = c.Stderr.ProgramOutputWriter()
	cmd.WaitDelay = time.Second

	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, err
	}

	text, readErr := io.ReadAll(io.LimitReader(out, maxHostsFile+1))
	if len(text) > maxHostsFile {
		readErr = fmt.Errorf("its output is longer than %d bytes", maxHostsFile)
		cancel()
	}

	waitErr := cmd.Wait()
	if readErr != nil {
		return text, readErr
	}
	return text, waitErr
}

// utf8Locale returns a UTF-8 locale that needs no installation.
func utf8Locale() string {
	if runtime.GOOS == "darwin" {
		return "en_US.UTF-8"
	}
	return "C.UTF-8"
}

// ansibleDefaults holds the settings from ansible.cfg and Ansible's environment variables, which apply to hosts that do
// not set their own.
type ansibleDefaults struct {
	user, port, privateKeyFile string
	sshArgsBySetting           map[string]string // by sshArgumentSettings
}

// parseAnsibleDefaults reads the lines "NAME(SOURCE) = VALUE" of ansible-config dump.
func parseAnsibleDefaults(dump []byte) ansibleDefaults {
	setting := func(name string) string {
		found := regexp.MustCompile(`(?m)^` + name + `\(.*?\) = (.*)$`).FindSubmatch(dump)
		if found == nil {
			return ""
		}
		return string(found[1])
	}

	defaults := ansibleDefaults{user: setting("DEFAULT_REMOTE_USER"), port: setting("DEFAULT_REMOTE_PORT"), privateKeyFile: setting("DEFAULT_PRIVATE_KEY_FILE"),
		sshArgsBySetting: map[string]string{}}
	for _, name := range sshArgumentSettings {
		defaults.sshArgsBySetting[name] = setting(name)
	}

	return defaults
}

// inventoryGroup is a member of the output of ansible-inventory --list, or of an inventory script.
type inventoryGroup struct {
	Hosts     []string                      `json:"hosts"`
	Children  []string                      `json:"children"`
	HostVars  map[string]inventoryVariables `json:"hostvars"` // only in the member _meta
	GroupVars inventoryVariables            `json:"vars"`
}

// UnmarshalJSON also takes a list of hosts, which a script may print for a group.
func (g *inventoryGroup) UnmarshalJSON(text []byte) error {
	if bytes.HasPrefix(text, []byte("[")) {
		return json.Unmarshal(text, &g.Hosts)
	}
	type fields inventoryGroup
	return json.Unmarshal(text, (*fields)(g))
}

// inventoryVariables are a host's variables. They can be secrets, so fleet reads only those that it needs.
type inventoryVariables map[string]json.RawMessage

// firstValue returns the first of the variables that is set.
func (v inventoryVariables) firstValue(names ...string) (string, error) {
	for _, name := range names {
		raw, set := v[name]
		if !set || string(raw) == "null" {
			continue
		}

		var wrapped struct {
			Value json.RawMessage `json:"__ansible_unsafe"`
		}
		if json.Unmarshal(raw, &wrapped) == nil && wrapped.Value != nil { // since Ansible 2.20, for the values of a plugin
			raw = wrapped.Value
		}

		if word := string(raw); word == "true" || word == "false" {
			return word, nil
		}

		var text string
		var number json.Number
		isStructured := json.Unmarshal(raw, &text) != nil && json.Unmarshal(raw, &number) != nil
		if isStructured || strings.Contains(text, "{{") {
			return "", fmt.Errorf("%s is a template or is encrypted, so only Ansible knows its value", name)
		}

		return cmp.Or(text, number.String()), nil
	}

	return "", nil
}

// firstValueWithoutComment is like firstValue, for a value that cannot contain a comment. In a [GROUP:vars] section,
// Ansible makes the rest of the line part of the value.
func (v inventoryVariables) firstValueWithoutComment(names ...string) (string, error) {
	text, err := v.firstValue(names...)
	if trailingComment().MatchString(text) {
		return "", fmt.Errorf("%s is %q, because Ansible reads the comment as part of the value; move the comment to its own line", names[len(names)-1], text)
	}
	return text, err
}

var trailingComment = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(^|\s)[#;]`) })

// usedVariables are the variables that fleet reads. It names the others, without their values.
var usedVariables = []string{"ansible_connection", "ansible_host", "ansible_ssh_host", "ansible_user", "ansible_ssh_user", "ansible_port", "ansible_ssh_port",
	"ansible_private_key_file", "ansible_ssh_private_key_file", "ansible_ssh_args",
	"ansible_ssh_common_args", "ansible_ssh_extra_args", "ansible_group_priority"}

// becomeVariables are used only with --sudo, so that an inventory alone cannot make fleet install as root.
var becomeVariables = []string{"ansible_become", "ansible_become_user", "ansible_become_method"}

// becomesRoot reports whether --sudo applies to the host.
func (v inventoryVariables) becomesRoot() (bool, error) {
	become, becomeErr := v.firstValue("ansible_become")
	user, userErr := v.firstValue("ansible_become_user")
	method, methodErr := v.firstValue("ansible_become_method")
	if err := errors.Join(becomeErr, userErr, methodErr); err != nil {
		return false, err
	}

	becomes, err := parseYesNo("ansible_become", cmp.Or(become, "yes"))
	usesSudo := strings.TrimPrefix(cmp.Or(method, "sudo"), "ansible.builtin.") == "sudo"
	isUsual := usesSudo && cmp.Or(user, "root") == "root"
	if becomes && !isUsual {
		return false, errors.New("fleet supports becoming root through sudo only; check ansible_become_user and ansible_become_method")
	}

	return becomes, err
}

// sshRoute finds the jump host, user and port in a host's ssh arguments, reading them in the order in which Ansible passes
// them to ssh. If the user's own flags ("typed") specify a proxy, those win, and arguments that fleet cannot translate
// are not an error.
func (v inventoryVariables) sshRoute(defaults ansibleDefaults, typed sshconfig.Flags) (inventoryRoute, error) {
	var line strings.Builder
	var unreadable error
	for _, name := range sshArgumentSettings {
		args, err := v.firstValue("ansible_" + name)
		if _, isSet := v["ansible_"+name]; !isSet {
			args = defaults.sshArgsBySetting[name]
		}
		line.WriteString(args + " ")
		if unreadable == nil {
			unreadable = err
		}
	}

	route, err := parseSSHRoute(line.String(), typed.ConfigFile != "")
	if unreadable != nil {
		err = unreadable
	}
	isProxy := func(option string) bool { return strings.HasPrefix(strings.ToLower(option), "proxy") }
	typesProxy := typed.ProxyJump != "" || typed.Transport != "" || slices.ContainsFunc(typed.Options, isProxy)
	switch {
	case typesProxy:
		route.jumpHosts = ""
		route.hasOtherArgs = route.hasOtherArgs || err != nil
	case err != nil:
		return route, fmt.Errorf("cannot determine how to reach the host, because %w; specify the route with -J, -o ProxyCommand or -F", err)
	}

	return route, nil
}

var sshArgumentSettings = []string{"ssh_args", "ssh_common_args", "ssh_extra_args"}

// parseInventory reads the output of ansible-inventory --list. Each group of a host becomes the label group.NAME=yes.
func parseInventory(c *command.Call, base install.Options, text []byte, defaults ansibleDefaults) ([]install.Options, error) {
	var groups map[string]inventoryGroup
	err := json.NewDecoder(bytes.NewReader(text)).Decode(&groups)
	if mismatch, is := errors.AsType[*json.UnmarshalTypeError](err); is {
		err = fmt.Errorf("unexpected JSON %s in %s", mismatch.Value, cmp.Or(mismatch.Field, "a group"))
	}
	if err != nil {
		return nil, fault.Usagef("the hosts file is neither an Ansible inventory nor the output of ansible-inventory --list: %s", err)
	}

	memberships := groupsOfHosts(groups)
	depths := depthsOfGroups(groups)
	base.InventoryGroupLabels = labelsOfGroups(groups)
	list := newHostList(base)
	var skipped, withOptions []string

	dropped := map[string]bool{}
	for _, host := range slices.SortedFunc(maps.Keys(memberships), nameset.CompareNatural) {
		variables := mergeHostVariables(host, memberships[host], groups, depths)
		connection, _ := variables.firstValue("ansible_connection")
		usesSSH := strings.HasSuffix(connection, "ssh") || slices.Contains([]string{"", "paramiko", "smart"}, connection)
		if !usesSSH {
			skipped = append(skipped, host)
			continue
		}

		for name := range variables {
			isForSudo := base.Sudo && slices.Contains(becomeVariables, name)
			if !isForSudo && !slices.Contains(usedVariables, name) {
				dropped[name] = true
			}
		}

		if route, err := variables.sshRoute(defaults, base.SSHFlags); err == nil && route.hasOtherArgs {
			withOptions = append(withOptions, host)
		}
		if err := addInventoryHost(list, host, variables, defaults, memberships[host]); err != nil {
			list.addParseError("the host "+host, err)
		}
		if list.exceedsLimits() {
			break
		}
	}

	if len(skipped) > 0 {
		c.Notef("skipped hosts that Ansible does not reach over SSH: %s", nameset.Summarize(skipped, 20))
	}
	if len(withOptions) > 0 {
		c.Notef("ignoring the inventory's ssh arguments, except for a jump host's address and account; pass them with -o, or set them in your SSH configuration: %s",
			nameset.Summarize(withOptions, 20))
	}
	if len(dropped) > 0 {
		c.Notef("ignoring these inventory variables: %s", nameset.Summarize(slices.Sorted(maps.Keys(dropped)), 20))
	}

	if dropped["ansible_become"] {
		c.Notef("the agents will run under the login accounts; to run them as root, add --sudo")
	}

	list.warnOfUnusableNames(c)
	return list.hostsOrError()
}

// addInventoryHost adds one inventory host to the list. It gives the variables the same precedence as Ansible's ssh
// connection plugin.
func addInventoryHost(list *hostList, host string, variables inventoryVariables, defaults ansibleDefaults, groups []string) error {
	address, addressErr := variables.firstValueWithoutComment("ansible_ssh_host", "ansible_host")
	user, userErr := variables.firstValueWithoutComment("ansible_ssh_user", "ansible_user")
	port, portErr := variables.firstValueWithoutComment("ansible_ssh_port", "ansible_port")
	identity, identityErr := variables.firstValueWithoutComment("ansible_ssh_private_key_file", "ansible_private_key_file")

	route, routeErr := variables.sshRoute(defaults, list.baseOptions.SSHFlags)
	if err := errors.Join(addressErr, userErr, portErr, identityErr, routeErr); err != nil {
		return err
	}

	user, port = cmp.Or(user, defaults.user, route.user), cmp.Or(port, defaults.port, route.port)
	words := []string{formatSSHDestination(user, cmp.Or(address, host), port)}
	words = append(words, list.nameOptionIfValid(host, address)...)
	for _, group := range groups {
		if wire.CheckName("group."+group) == nil {
			words = append(words, "label.group."+group+"=yes")
		}
	}

	if list.baseOptions.Sudo {
		becomes, err := variables.becomesRoot()
		if err != nil {
			return err
		}
		words = append(words, "sudo="+strconv.FormatBool(becomes))
	}

	own := sshconfig.Flags{ProxyJump: route.jumpHosts}
	if identity = cmp.Or(identity, defaults.privateKeyFile); identity != "" {
		own.IdentityFiles = []string{identity}
	}

	list.addHostLine("the host "+host, words, own)
	return nil
}

// labelsOfGroups returns the label key of each group. ansible-inventory lists an empty group only as a child of its parent.
func labelsOfGroups(groups map[string]inventoryGroup) map[string]bool {
	labels := map[string]bool{}
	for name, group := range groups {
		labels["group."+name] = true
		for _, child := range group.Children {
			labels["group."+child] = true
		}
	}

	delete(labels, "group.all")
	delete(labels, "group.ungrouped")
	return labels
}

// hasLeftGroup reports whether a label stands for a group of the host's inventory to which the host does not belong.
func hasLeftGroup(o install.Options, key string) bool {
	_, belongs := o.Labels[key]
	return o.InventoryGroupLabels[key] && !belongs
}

// groupsOfHosts returns each host with its groups and their parents, without those that every inventory has.
func groupsOfHosts(groups map[string]inventoryGroup) map[string][]string {
	memberships := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		seen := map[string]bool{name: true}
		hosts := map[string]bool{}
		for todo := []string{name}; len(todo) > 0; todo = todo[1:] {
			for _, host := range groups[todo[0]].Hosts {
				hosts[host] = true
			}
			for _, child := range groups[todo[0]].Children {
				if !seen[child] {
					seen[child] = true
					todo = append(todo, child)
				}
			}
		}

		for host := range hosts {
			memberships[host] = append(memberships[host], name)
			memberships[host] = slices.DeleteFunc(memberships[host], func(g string) bool { return g == "all" || g == "ungrouped" })
		}
	}

	return memberships
}

// mergeHostVariables merges a host's variables as Ansible does. The host wins over its groups, and a child over its parent. Between
// other groups, ansible_group_priority and then the name decide.
func mergeHostVariables(host string, memberOf []string, groups map[string]inventoryGroup, depths map[string]int) inventoryVariables {
	priority := func(group string) int {
		text, _ := groups[group].GroupVars.firstValue("ansible_group_priority")
		number, _ := strconv.Atoi(cmp.Or(text, "1"))
		return number
	}

	ordered := slices.SortedFunc(slices.Values(memberOf), func(a, b string) int {
		return cmp.Or(cmp.Compare(depths[a], depths[b]), cmp.Compare(priority(a), priority(b)), cmp.Compare(a, b))
	})
	if len(ordered) == 0 {
		ordered = []string{"ungrouped"}
	}

	merged := inventoryVariables{}
	for _, group := range append([]string{"all"}, ordered...) {
		maps.Copy(merged, groups[group].GroupVars)
	}

	maps.Copy(merged, groups["_meta"].HostVars[host])
	return merged
}

// depthsOfGroups returns the length of each group's longest line of parents, without the group "all".
func depthsOfGroups(groups map[string]inventoryGroup) map[string]int {
	const maxDepth = 32 // ends a cycle
	depths := map[string]int{}
	for range maxDepth {
		for name, group := range groups {
			for _, child := range group.Children {
				if name != "all" {
					depths[child] = max(depths[child], min(depths[name]+1, maxDepth))
				}
			}
		}
	}

	return depths
}
