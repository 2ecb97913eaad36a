#!/usr/bin/env bash
# Records SmolLM2's perplexity in every quantisation with transformers and llama.cpp, checks ours against it, and compares
# fine-tuning with peft. It installs PyTorch, and needs micromamba.
set -euo pipefail
cd "$(dirname "$0")/../../../.."
source .ci/lib

prepare tools
python3 -m venv "$IDLEMESH_TOOLS/peft"
PATH=$IDLEMESH_TOOLS/peft/bin:${IDLEMESH_MESHCTL%/*}:$PATH:$IDLEMESH_TOOLS/llama.cpp/bin
pip install -q --no-compile torch==2.13.0 transformers==4.57.6 peft==0.22.0
[ -x "$IDLEMESH_TOOLS/llama.cpp/bin/llama-perplexity" ] ||
  micromamba create -y -q -p "$IDLEMESH_TOOLS/llama.cpp" -c conda-forge 'llama.cpp=9222=cpu*'
mkdir "$work/models"
python cli/internal/cmd/servecmd/testdata/models/compare.py perplexity "$work/models" cli/internal/cmd/servecmd/testdata/models/perplexity.json
python cli/internal/cmd/servecmd/testdata/models/compare.py finetune "$work/models"
go test -count=1 -timeout 1h -tags slow -v -run TestTrainedModel ./cli/internal/cmd/servecmd -mixes f16,q8_0,q4_k_m
