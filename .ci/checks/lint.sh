#!/usr/bin/env bash
# Lints the Python, JavaScript, TypeScript and shell files that .ci/lint-exempt.txt does not list, and checks the types of those
# that are not tests. Needs git, python3, node 20.19, and at first the registries of pip, npm and Debian for its tools.
# With micromamba it also checks the workflows for GitHub.
source "$(dirname "${BASH_SOURCE[0]}")/../../tools/testkit/shell/testkit.sh"
cd "$ROOT"
readonly LIST=.ci/lint-exempt.txt NODE_TOOLS=$ROOT/tools/lint/node_modules
export MYPYPATH=tools/testkit/python:clients/python/src
code=0

# The extension, or else the interpreter that the first line names.
language() {
    local first=
    if [[ ${1##*/} == ?*.* ]]; then
        echo "${1##*.}"
    else
        read -r -n 200 first <"$1" || true
        [[ ! $first =~ ^#!.*[/\ ](python|node|bash|dash|sh)[0-9.]*($|\ ) ]] || echo "${BASH_REMATCH[1]}"
    fi
}

is_test() {
    [[ /$1 =~ /tests/|/test_[^/]*$|[._](test|spec)\.[a-z]+$ ]]
}

# check FILES COMMAND…: runs it on the files of that array, if there are any.
check() {
    local -n files=$1
    ((${#files[@]} > 0)) || return 0
    echo "${2##*/}: ${#files[@]} of the files"
    "${@:2}" "${files[@]}" || code=1
}

declare -A exempt
while IFS= read -r file; do
    exempt[$file]=1
    [[ -f $file ]] || { echo "$file is gone: remove it from $LIST" && code=1; }
done < <(grep -v -e '^#' -e '^$' "$LIST")

shell=() python=() javascript=() python_source=() javascript_source=()
git ls-files -z --cached --others --exclude-standard >"$SCRATCH/files"
while IFS= read -r -d '' file; do
    [[ -f $file && -z ${exempt[$file]:-} && $file != *.rs ]] || continue
    case $(language "$file") in
    sh | bash | dash) shell+=("$file") ;;
    py | pyi | python)
        python+=("$file")
        is_test "$file" || python_source+=("$file")
        ;;
    js | [cm]js | jsx | ts | [cm]ts | tsx)
        javascript+=("$file")
        is_test "$file" || javascript_source+=("$file")
        ;;
    # tsc takes no file without an extension.
    node) javascript+=("$file") ;;
    esac
done <"$SCRATCH/files"

python_tools
node_tools tools/lint
debian_tool shellcheck shellcheck || fail "shellcheck is missing"

# SC2317 takes a function that is passed as an argument for dead code.
check shell shellcheck --exclude SC2317 --external-sources --source-path=SCRIPTDIR
check python "$PYTHON_TOOLS/ruff" check --quiet --isolated --no-cache --target-version py310 --select E,F,W,B,UP --line-length 140
# A folder at a time, because files of different folders may have the same name.
while IFS= read -r folder; do
    together=()
    for file in "${python_source[@]}"; do
        [[ ${file%/*} != "$folder" ]] || together+=("$file")
    done
    check together "$PYTHON_TOOLS/mypy" --strict --follow-imports silent --no-error-summary --cache-dir "$TOOLS/mypy"
done < <(printf '%s\n' "${python_source[@]%/*}" | sort -u)
check javascript "$NODE_TOOLS/.bin/eslint" --config tools/lint/eslint.config.mjs --max-warnings 0
# Only a project file can say where the client's package is, for the programs that use it.
check_types() {
    python3 -c 'import json, os, sys
options = {"paths": {"plimsoll-client": [os.path.abspath("clients/node/src/index.ts")]}}
print(json.dumps({"compilerOptions": options, "files": [os.path.abspath(file) for file in sys.argv[1:]]}))' "$@" >"$SCRATCH/tsconfig.json"
    "$NODE_TOOLS/.bin/tsc" --project "$SCRATCH" --strict --noEmit --allowJs --checkJs --skipLibCheck --module nodenext --target es2022 \
        --typeRoots "$NODE_TOOLS/@types" --types node
}
check javascript_source check_types
if conda_tools actionlint actionlint; then
    actionlint .github/workflows/*.yml || code=1
else
    skipped "the workflows for GitHub: actionlint needs micromamba, and conda-forge"
fi
((code == 0)) || fail "see the findings above"
