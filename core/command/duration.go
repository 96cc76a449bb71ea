package command

import (
	"time"

	"fleet.example/fleet/core/text/parseduration"
)

// durationValue is the value of a Duration flag.
type durationValue struct{ d time.Duration }

func (s *durationValue) Set(v string) error {
	d, err := parseduration.Parse(v)
	if err != nil {
		return err
	}
	s.d = d
	return nil
}

func (s *durationValue) String() string {
	if s.d == 0 {
		return ""
	}
	return s.d.String()
}
