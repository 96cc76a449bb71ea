package admin

import (
	"context"
	"fmt"
	"strings"
)

// maxNames is how many machines a Machines value names.
const maxNames = 50

// Machines counts machines, and names the first ones.
type Machines struct {
	Count int      `json:"count"`
	Names []string `json:"names"`
}

// Add counts a machine.
func (m *Machines) Add(name string) {
	m.Count++
	if len(m.Names) < maxNames {
		m.Names = append(m.Names, name)
	}
}

func (m Machines) String() string {
	text := strings.Join(m.Names, ", ")
	if more := m.Count - len(m.Names); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// BehindOnRoots implements Maintenance.
func (c *Client) BehindOnRoots(ctx context.Context) (Machines, error) {
	return get[Machines](ctx, c, "GET", "/behind-on-roots")
}
