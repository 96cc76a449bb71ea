package command

import (
	"time"

	"fleet.example/fleet/core/text/span"
)

// spanValue is the value of a Duration flag.
type spanValue struct{ d time.Duration }

func (s *spanValue) Set(v string) error {
	d, err := span.Parse(v)
	if err != nil {
		return err
	}
	s.d = d
	return nil
}

func (s *spanValue) String() string {
	if s.d == 0 {
		return ""
	}
	return s.d.String()
}
