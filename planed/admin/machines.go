package admin

import (
	"context"
	"fmt"
	"strings"
)

// maxNames is how many machines a MachineSample value names.
const maxNames = 50

// MachineSample counts machines, and names the first ones.
type MachineSample struct {
	Count int      `json:"count"`
	Names []string `json:"names"`
}

// Add counts a machine.
func (m *MachineSample) Add(name string) {
	m.Count++
	if len(m.Names) < maxNames {
		m.Names = append(m.Names, name)
	}
}

func (m MachineSample) String() string {
	text := strings.Join(m.Names, ", ")
	if more := m.Count - len(m.Names); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// MachinesBehindOnRoots implements Maintenance.
func (c *Client) MachinesBehindOnRoots(ctx context.Context) (MachineSample, error) {
	return c.requestJSON[MachineSample](ctx, "GET", "/behind-on-roots")
}
