package install

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"fleet.example/fleet/core/command"
)

// This file finds the route to a host in the ssh arguments of an inventory. fleet runs no command from an inventory, so it
// translates a ProxyCommand into a jump host. It refuses a route that it cannot translate, because the host's private address
// can belong to another host in this workstation's network.

// sshArguments is a command line of ssh.
type sshArguments struct {
	// options has the first value of each option, as in ssh. A key is a flag such as -W, or a keyword in lower case.
	options  map[string]string
	operands []string // the destination and the command
}

// The flags of ssh(1) that take a value, and the keywords that mean the same as a flag.
const valuedSSHFlags = "BbcDEeFIiJLlmOoPpQRSWw"

var sshKeywords = map[string]string{"-J": "proxyjump", "-l": "user", "-p": "port"}

func parseSSHArguments(words []string) sshArguments {
	args := sshArguments{options: map[string]string{}}
	for i := 0; i < len(words); i++ {
		letters, isFlag := strings.CutPrefix(words[i], "-")
		if !isFlag || len(args.operands) > 1 {
			args.operands = append(args.operands, words[i])
			continue
		}

		for at, letter := range letters {
			if !strings.ContainsRune(valuedSSHFlags, letter) {
				args.setIfUnset("-"+string(letter), "")
				continue
			}
			value := letters[at+1:]
			if value == "" && i+1 < len(words) {
				i++
				value = words[i]
			}
			args.setIfUnset("-"+string(letter), value)
			break
		}
	}

	return args
}

func (a sshArguments) setIfUnset(flag, value string) {
	key := cmp.Or(sshKeywords[flag], flag)
	value = strings.TrimSpace(value)
	if end := strings.IndexAny(value, " \t="); flag == "-o" && end > 0 {
		key = strings.ToLower(value[:end])
		value = strings.TrimLeft(value[end:], " \t=")
	}
	if _, isSet := a.options[key]; !isSet {
		a.options[key] = value
	}
}

// popOption returns the value of an option, and removes the option.
func (a sshArguments) popOption(key string) string {
	defer delete(a.options, key)
	return a.options[key]
}

// rejectRoutingOptions returns an error if one of the options that popOption has not consumed could change which host ssh reaches.
func (a sshArguments) rejectRoutingOptions(hasOwnConfig bool) error {
	if hasOwnConfig { // it replaces the file that the inventory names
		a.popOption("-F")
	}
	for _, key := range []string{"hostname", "proxycommand", "-F"} {
		if value := a.options[key]; !slices.Contains([]string{"", "none", "/dev/null"}, value) {
			return fmt.Errorf("its ssh arguments use %s", key)
		}
	}
	return nil
}

// inventoryRoute is what fleet takes from a host's ssh arguments.
type inventoryRoute struct {
	jumpHosts, user, port string
	hasOtherArgs          bool // there are further arguments, which do not change the route
}

var jumpHostsPattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^(,?[\w\[][\w.@:/\[\]-]*)*$`) })

// parseSSHRoute reads ssh arguments. Its errors do not quote them, because a ProxyCommand can contain a password.
func parseSSHRoute(line string, hasOwnConfig bool) (route inventoryRoute, err error) {
	words, complete := command.SplitWords(line)
	args := parseSSHArguments(words)
	if !complete || len(args.operands) > 0 {
		return route, errors.New("its ssh arguments are not quoted correctly")
	}

	route.user = args.popOption("user")
	route.port = args.popOption("port")
	route.jumpHosts = args.popOption("proxyjump")
	if route.jumpHosts == "" {
		route.jumpHosts, route.hasOtherArgs, err = jumpOfProxyCommand(args.popOption("proxycommand"), hasOwnConfig)
	}
	if err == nil && !jumpHostsPattern().MatchString(route.jumpHosts) {
		err = errors.New("its jump host is not of the form [USER@]HOST[:PORT]")
	}

	route.hasOtherArgs = route.hasOtherArgs || len(args.options) > 0
	if err != nil {
		return route, err
	}
	return route, args.rejectRoutingOptions(hasOwnConfig)
}

var netcatPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(exec )?(/\S*/)?(nc|ncat|netcat)( -[qw] ?\d+)* %h %p( 2> ?/dev/null)?$`)
})

// jumpOfProxyCommand translates "ssh -W %h:%p HOST" and "ssh HOST nc %h %p".
func jumpOfProxyCommand(line string, hasOwnConfig bool) (jump string, hasOthers bool, _ error) {
	if line == "" || line == "none" {
		return line, false, nil
	}

	unknown := errors.New("its ProxyCommand is not an ssh command for a jump host")
	words, complete := command.SplitWords(strings.TrimPrefix(line, "exec "))
	if !complete || len(words) == 0 || path.Base(words[0]) != "ssh" {
		return "", false, unknown
	}

	args := parseSSHArguments(words[1:])
	forwards := slices.Contains([]string{"%h:%p", "[%h]:%p"}, args.popOption("-W")) && len(args.operands) == 1
	runsNetcat := len(args.operands) > 1 && netcatPattern().MatchString(strings.Join(args.operands[1:], " "))
	if !forwards && !runsNetcat {
		return "", false, unknown
	}

	host := args.operands[0]
	user := args.popOption("user")
	if account, name, found := strings.CutLast(host, "@"); found {
		user = cmp.Or(user, account)
		host = name
	}

	jump = formatSSHDestination(user, host, args.popOption("port"))
	if earlier := args.popOption("proxyjump"); earlier != "" && earlier != "none" {
		jump = earlier + "," + jump
	}

	args.popOption("-q")
	return jump, len(args.options) > 0, args.rejectRoutingOptions(hasOwnConfig)
}
