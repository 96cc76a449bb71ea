package rightschange

import (
	"errors"
	"testing"
	"time"
)

func TestSignatureCounts(t *testing.T) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	var young *KeyTooNewError
	for name, c := range map[string]struct {
		s     Signature
		touch bool
		want  any
	}{
		"a signature of the change":                {Signature{SignedAt: now}, false, nil},
		"a login nearly ten minutes ago":           {Signature{SignedAt: now.Add(-RecentLoginWindow + 1)}, false, nil},
		"a login ten minutes ago":                  {Signature{SignedAt: now.Add(-RecentLoginWindow)}, false, ErrUnsigned},
		"a login before the clock was set back":    {Signature{SignedAt: now.Add(RecentLoginWindow)}, false, ErrUnsigned},
		"a young key":                              {Signature{SignedAt: now, KeyValidFrom: now.Add(1)}, false, &young},
		"a key after its first hour":               {Signature{SignedAt: now, KeyValidFrom: now}, false, nil},
		"a login by a key that was young then":     {Signature{SignedAt: now.Add(-time.Minute), KeyValidFrom: now.Add(-time.Second)}, false, &young},
		"an old touch, where they are required":    {Signature{SignedAt: now.Add(-RecentLoginWindow), Touched: true}, true, ErrTouchRequired},
		"a touch where touches are required":       {Signature{SignedAt: now, Touched: true}, true, nil},
		"a signature where touches are required":   {Signature{SignedAt: now}, true, ErrTouchRequired},
		"a touched login, where they are required": {Signature{SignedAt: now.Add(-time.Minute), Touched: true}, true, nil},
	} {
		err := c.s.CheckAuthorizes(c.touch, now)
		ok := err == nil
		switch want := c.want.(type) {
		case error:
			ok = errors.Is(err, want)
		case **KeyTooNewError:
			ok = errors.As(err, want)
		}
		if !ok {
			t.Errorf("%s: got %v, want ok = true", name, err)
		}
	}
}
