package servecmd

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/openai"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/cli/internal/term"
)

func (t Commands) askCommand() *cli.Command {
	return &cli.Command{Name: "ask",
		Usage:     "Send a prompt to 'meshctl serve'; the API key is read from IDLEMESH_API_KEY",
		ArgsUsage: "NAME QUESTION [ANSWER QUESTION…]",
		Description: "meshctl models ask llama \"What is a ledger?\"\n" +
			"meshctl models ask llama --temperature 0 \"What is a ledger?\" -o json",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "url", Value: "http://" + defaultAddr + "/v1", Usage: "`URL` of the server"},
			&cli.StringFlag{Name: "system", Usage: "System prompt `TEXT`"},
			&cli.Float64Flag{Name: "temperature", Value: 1, Usage: "Sampling temperature `T`; 0 is greedy"},
			&cli.IntFlag{Name: "max-tokens", Usage: "Generate at most `N` tokens"},
		}, Action: term.WithOperands(2, math.MaxInt, t.ask)}
}

func (t Commands) ask(c *cli.Context, args []string) error {
	if len(args)%2 != 0 {
		return term.Usage("", "models ask: the last argument must be a question; put each message in quotes")
	}
	plain := c.String("output") != "json" && c.String("output") != "yaml"
	out := term.Foreign(t.Out)
	base := baseURL(c.String("url"))
	answer, err := openai.Client{URL: base, Key: keyFor(c, base)}.Chat(c.Context,
		chatRequest(c, args[0], args[1:]), func(text string) {
			if plain {
				fmt.Fprint(out, text)
			}
		})
	if plain && answer.Text != "" {
		fmt.Fprintln(t.Out)
	}
	if refused, ok := errors.AsType[*web.Error](err); ok {
		return &term.Refusal{
			Status: cmp.Or(map[int]int{400: 2, 401: 4, 403: 4, 404: 5, 429: 6}[refused.Status], 1),
			Text:   "models ask: " + refused.Message,
		}
	} else if err != nil {
		return cmp.Or[error](c.Context.Err(), &term.Refusal{
			Status: 1, Text: "models ask: " + err.Error(), Next: "meshctl serve, or another --url",
		})
	}
	usage := fmt.Sprintf("%d + %d tokens", answer.Usage.Prompt, answer.Usage.Completion)
	if !term.InTeam(c) {
		usage += fmt.Sprintf(" · %.9f cr", answer.Usage.Cost)
	}
	t.Hint("usage", usage)
	_, err = t.Encode(c, answer)
	return err
}

// keyFor returns the API key for the server at a base URL. The home's local key goes only to the home's own server.
func keyFor(c *cli.Context, base string) string {
	key := os.Getenv("IDLEMESH_API_KEY")
	home, err := localnode.Home(c)
	if key != "" || err != nil {
		return key
	}
	lock := filepath.Join(home, "serve")
	own, found := localnode.FindHolder(lock)
	if found && localnode.IsLocked(lock) && strings.Replace(base, "//localhost:", "//127.0.0.1:", 1) == own.Addr+"/v1" {
		key, _ = apikey.In(home).Local() // Without the file, the server recognises its owner or says what it needs.
	}
	return key
}

// baseURL returns the base URL of the API, given any of the addresses that serve prints or takes.
func baseURL(address string) string {
	if !strings.Contains(address, "://") {
		address = "http://" + address
	}
	if address = strings.TrimRight(address, "/"); strings.Count(address, "/") == 2 {
		return address + "/v1"
	}
	return address
}

func chatRequest(c *cli.Context, model string, turns []string) map[string]any {
	var messages []map[string]string
	if c.IsSet("system") {
		messages = append(messages, map[string]string{"role": "system", "content": c.String("system")})
	}
	for i, text := range turns {
		messages = append(messages, map[string]string{"role": []string{"user", "assistant"}[i%2], "content": text})
	}
	fields := map[string]any{"model": model, "messages": messages, "temperature": c.Float64("temperature")}
	if c.IsSet("max-tokens") {
		fields["max_tokens"] = c.Int("max-tokens")
	}
	return fields
}
