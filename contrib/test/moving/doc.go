// Package moving contains only tests. They move a plane to another URL and to another root
// certificate, and end its process while a machine runs an order. They use the real programs
// planed, agentd and fleet on loopback, also those of the releases. Its benchmarks measure an agent
// at the default interval.
package moving
