package install

import (
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/localstate"
)

// nameAndLabelOptions holds the flags that name and label a machine that is admitted.
type nameAndLabelOptions struct {
	name   string
	labels []string
}

func (o *nameAndLabelOptions) flags() command.Flags {
	return command.Flags{
		command.String(&o.name, "name", "", "`NAME` of the machine (default for a new machine: HOST if it has no dots, otherwise the machine's host name)"),
		o.labelFlag(),
	}
}

func (o *nameAndLabelOptions) labelFlag() command.Flag {
	return command.Strings(&o.labels, "label", "label `K=V`; may be given more than once")
}

func (o *nameAndLabelOptions) parseLabels(c *command.Call) (map[string]string, error) {
	out := map[string]string{}
	for _, a := range o.labels {
		k, v, ok := strings.Cut(a, "=")
		if !ok {
			return nil, fault.Usagef("label %q is not KEY=VALUE", a)
		}
		if err := naming.CheckLabelSyntax(k, v); err != nil {
			return nil, fault.Usagef("%w", err)
		}
		naming.WarnOfUnknownLabel(k, c.Notef)
		out[k] = v
	}

	if err := checkNameAndLabels("", out); err != nil {
		return nil, fault.Usagef("%w", err)
	}

	return out, nil
}

// checkNameAndLabels applies the plane's rules to a name, which can be empty, and to labels.
func checkNameAndLabels(name string, labels map[string]string) error {
	if name != "" {
		if err := naming.CheckName(name); err != nil {
			return err
		}
	}
	return naming.CheckLabels(labels)
}

// queueConfirmedName queues an installed machine's name for the team as confirmed, if the user chose it or accepted it with
// --with-each.
func queueConfirmedName(p *localstate.Plane, m *wire.Machine, o install.Options, withEach bool) error {
	if m.Name == "" {
		return nil
	}

	entry, err := p.TeamEntries().Get(m.ID)
	if err != nil {
		return err
	}
	fitsEntry := entry.Name == "" || entry.Name == m.Name
	accepted := withEach && o.MachineName == "" && fitsEntry
	if o.MachineName != m.Name && !accepted {
		return nil
	}
	return p.TeamChangeQueue().QueueName(m.ID, m.Name)
}
