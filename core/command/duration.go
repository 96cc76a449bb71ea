package command

import (
	"time"

	"fleet.example/fleet/core/text/parseduration"
)

// durationValue is the value of a Duration flag.
type durationValue struct{ d time.Duration }

func (dv *durationValue) Set(v string) error {
	d, err := parseduration.Parse(v)
	if err != nil {
		return err
	}
	dv.d = d
	return nil
}

func (dv *durationValue) String() string {
	if dv.d == 0 {
		return ""
	}
	return dv.d.String()
}
