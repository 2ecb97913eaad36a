package term

import "github.com/urfave/cli/v2"

const teamKey = "team"

// SetTeam tells a command how to find out whether its mesh is a team. The function is called only when the output
// depends on it, because most commands should not pay for reading the mesh file.
func SetTeam(c *cli.Context, isTeam func() bool) {
	if c.App != nil && c.App.Metadata != nil {
		c.App.Metadata[teamKey] = isTeam
	}
}

// InTeam reports whether a command's mesh is a team. Nothing costs anything there, so output for people leaves money
// out. JSON and YAML keep their fields.
func InTeam(c *cli.Context) bool {
	if c.App == nil {
		return false
	}
	isTeam, _ := c.App.Metadata[teamKey].(func() bool)
	return isTeam != nil && isTeam()
}
