package operator

// TeamEntry is what the team's members have signed about a machine's name and labels. Nobody may change the labels.
type TeamEntry struct {
	ID, Name string
	Labels   map[string]string
}

// TeamEntries returns the machines of the team, in no sequence.
func (p *Plane) TeamEntries() ([]TeamEntry, error) {
	shared, err := p.sharedMachines()
	entries := make([]TeamEntry, 0, len(shared))
	for id, m := range shared {
		entries = append(entries, TeamEntry{id, m.Name, m.Labels})
	}
	return entries, err
}

// TeamEntry returns one machine of the team. It is empty if the team does not have the machine.
func (p *Plane) TeamEntry(machine string) (TeamEntry, error) {
	shared, err := p.sharedMachines()
	m, has := shared[machine]
	if !has {
		return TeamEntry{}, err
	}
	return TeamEntry{machine, m.Name, m.Labels}, err
}
