package rightschange

import (
	"errors"
	"testing"
	"time"
)

func TestSignatureCounts(t *testing.T) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	var young *YoungError
	for name, c := range map[string]struct {
		s     Signature
		touch bool
		want  any
	}{
		"a signature of the change":                {Signature{At: now}, false, nil},
		"a login nearly ten minutes ago":           {Signature{At: now.Add(-Recent + 1)}, false, nil},
		"a login ten minutes ago":                  {Signature{At: now.Add(-Recent)}, false, ErrUnsigned},
		"a login before the clock was set back":    {Signature{At: now.Add(Recent)}, false, ErrUnsigned},
		"a young key":                              {Signature{At: now, From: now.Add(1)}, false, &young},
		"a key after its first hour":               {Signature{At: now, From: now}, false, nil},
		"a login by a key that was young then":     {Signature{At: now.Add(-time.Minute), From: now.Add(-time.Second)}, false, &young},
		"an old touch, where they are required":    {Signature{At: now.Add(-Recent), Touched: true}, true, ErrUntouched},
		"a touch where touches are required":       {Signature{At: now, Touched: true}, true, nil},
		"a signature where touches are required":   {Signature{At: now}, true, ErrUntouched},
		"a touched login, where they are required": {Signature{At: now.Add(-time.Minute), Touched: true}, true, nil},
	} {
		err := c.s.Check(c.touch, now)
		ok := err == nil
		switch want := c.want.(type) {
		case error:
			ok = errors.Is(err, want)
		case **YoungError:
			ok = errors.As(err, want)
		}
		if !ok {
			t.Errorf("%s: got %v, want ok = true", name, err)
		}
	}
}
