package ops

import (
	"fmt"
	"slices"
	"strings"

	"idlemesh/gpu/internal/runner/contract"
	"idlemesh/gpu/internal/runner/graph"
)

// CheckSchemas returns an error for the first node that does not fit its operator's schema in the contract. Operators
// look their arguments up by name, so a missing one would otherwise read as zero.
func CheckSchemas(g *graph.Graph) (err error) {
	schemas := map[string][]contract.Argument{}
	for _, o := range contract.Operators() {
		schemas["idlemesh."+o.Name] = o.Arguments()
	}
	g.Walk(func(n *graph.Node) {
		if schema, ok := schemas[n.Op]; ok && err == nil {
			err = checkSchema(n, schema)
		}
	})
	return err
}

// checkSchema checks one node against its operator's arguments. If the node lacks the attribute args, its inputs are
// taken to be in the schema's order.
func checkSchema(n *graph.Node, schema []contract.Argument) error {
	names := n.Attribute("args").Strings
	for _, name := range names {
		isTensor := func(a contract.Argument) bool { return a.Name == name && strings.HasPrefix(a.Type, "Tensor") }
		if name != "seed" && !slices.ContainsFunc(schema, isTensor) {
			return fmt.Errorf("%s has no tensor argument %.40q", n.Op, name)
		}
	}
	for position, a := range schema {
		if len(names) > 0 {
			position = slices.Index(names, a.Name)
		}
		fits := true
		switch a.Type {
		case "Tensor":
			fits = position >= 0 && position < len(n.In) && n.In[position] != 0
		case "bool", "int":
			fits = len(n.Attribute(a.Name).Ints) == 1
		case "float":
			fits = len(n.Attribute(a.Name).Floats) == 1
		}
		if !fits {
			return fmt.Errorf("%s needs the %s argument %s", n.Op, a.Type, a.Name)
		}
	}
	return nil
}
