package command

import "time"

// The methods in this file read a flag by its name. Commands bind their flags to variables instead.

func (c *Call) Bool(name string) bool {
	if name == jsonFlag {
		return c.JSON
	}
	if name == jsonLinesFlag {
		return c.JSONLines
	}
	return c.values != nil && c.values.Bool(name)
}

func (c *Call) String(name string) (v string) {
	c.Bind(Flags{String(&v, name, "", "")})
	return v
}

func (c *Call) Int(name string) (v int) {
	c.Bind(Flags{Int(&v, name, 0, "")})
	return v
}

func (c *Call) Int64(name string) (v int64) {
	c.Bind(Flags{Int(&v, name, 0, "")})
	return v
}

func (c *Call) Span(name string) (v time.Duration) {
	c.Bind(Flags{Duration(&v, name, 0, "")})
	return v
}

func (c *Call) StringSlice(name string) (v []string) {
	c.Bind(Flags{Strings(&v, name, "")})
	return v
}

func (c *Call) IsSet(name string) bool { return c.sources[name] >= FromConfig }
func (c *Call) Given(name string) bool { return c.sources[name] >= FromVariable }
