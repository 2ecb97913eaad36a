package worker

import "strconv"

// Attack reports whether args is the command line that TestAttacks uses, and if so runs the attacks.
func Attack(args []string) (bool, error) {
	if len(args) != 6 || args[1] != attacking {
		return false, nil
	}
	agent, err := strconv.Atoi(args[2])
	if err != nil {
		return true, err
	}
	return true, attackAll(&attacker{agent: agent, dir: args[3], port: args[4], driver: hasDriver(args[5])})
}
