"""Makes Cython write a module's cimports as tables.

A module imports every class and variable of the declarations that it reads, and the functions that it calls.
Cython writes code for each, which was a fifth of all machine code. A table takes the compiler almost no time.
One helper reads it, and makes the same imports and checks in the same order.
"""

from __future__ import annotations

from typing import Any

from Cython.Compiler import ModuleNode, Naming
from Cython.Compiler.Code import UtilityCode

DECLARATIONS = """
typedef struct {
    enum {__PYX_END, __PYX_MODULE, __PYX_CLASS, __PYX_METHODS, __PYX_VARIABLE, __PYX_FUNCTION} kind;
    const char *name;
    void *target;
    const char *signature;
    unsigned size, alignment, size_check;
} __Pyx_ImportRow;
static int __Pyx_ImportTable(const __Pyx_ImportRow *row);
"""
READER = """
static int __Pyx_ImportTable(const __Pyx_ImportRow *row) {
    PyObject *module = NULL;
    PyTypeObject *type = NULL;
    const char *module_name = NULL;
    int failed = 0;
    for (; row->kind != __PYX_END && !failed; row++) {
        if (row->kind == __PYX_MODULE) {
            Py_XDECREF(module);
            module_name = row->name;
            module = PyImport_ImportModule(module_name);
            failed = !module;
        } else if (row->kind == __PYX_CLASS) {
            type = __Pyx_ImportType_VERSION(
                module, module_name, row->name, row->size, row->alignment, row->size_check);
            *(PyTypeObject **) row->target = type;
            failed = !type;
        } else if (row->kind == __PYX_METHODS) {
            failed = __Pyx_GetVtable(type, row->target) != 1;
        } else if (row->kind == __PYX_VARIABLE) {
            failed = __Pyx_ImportVoidPtr_VERSION(module, row->name, row->target, row->signature) < 0;
        } else {
            failed = __Pyx_ImportFunction_VERSION(module, row->name, row->target, row->signature) < 0;
        }
    }
    Py_XDECREF(module);
    return -failed;
}
""".replace("VERSION", Naming.cyversion)
CALLED = ("TypeImport", "GetVTable", "VoidPtrImport", "FunctionImport")
KINDS = {
    f"__Pyx_ImportVoidPtr_{Naming.cyversion}": "VARIABLE",
    f"__Pyx_ImportFunction_{Naming.cyversion}": "FUNCTION",
}


class ImportTables:
    """Replaces two of Cython's code generators. External classes and fused functions are left to those."""

    def __init__(self) -> None:
        called = [UtilityCode.load_cached(name, "ImportExport.c") for name in CALLED]
        self._reader = UtilityCode(proto=DECLARATIONS, impl=READER, requires=called, name="ImportTable")
        self._tables: dict[Any, Any] = {}  # by the C function that reads them
        self._write_classes = ModuleNode.ModuleNode.generate_type_import_code_for_module
        self._write_pointers = ModuleNode._generate_import_code

    def install(self) -> None:
        ModuleNode.ModuleNode.generate_type_import_code_for_module = lambda *given: self._add_classes(*given)
        ModuleNode._generate_import_code = self._add_pointers

    def _add_classes(self, node: Any, module: Any, scope: Any, code: Any) -> None:
        declared = [entry.type for entry in module.c_class_entries if entry.defined_in_pxd]
        classes = [each for each in declared if each not in scope.types_imported]
        if not classes or any(each.is_external for each in classes):
            self._write_classes(node, module, scope, code)
            return
        table = self._table(code, node.pos, module.qualified_name)
        for each in classes:
            struct = each.objstruct_cname if each.typedef_flag else f"struct {each.objstruct_cname}"
            check = f"__Pyx_ImportType_CheckSize_{(each.check_size or 'error').title()}_{Naming.cyversion}"
            target = f"&__pyx_mstate_global_static.{each.typeptr_cname}"
            layout = f"sizeof({struct}), _Alignof({struct}), {check}"
            table.putln(f'{{__PYX_CLASS, "{each.name}", {target}, NULL, {layout}}},')
            if each.vtabptr_cname:
                table.putln(f"{{__PYX_METHODS, .target = &{each.vtabptr_cname}}},")
        scope.types_imported.update(classes)

    def _add_pointers(self, code: Any, position: Any, rows: Any, module: str, helper: str, cast: str) -> None:
        if helper not in KINDS:
            self._write_pointers(code, position, rows, module, helper, cast)
            return
        table = self._table(code, position, module)
        for signature, name, variable in rows:
            table.putln(f'{{__PYX_{KINDS[helper]}, "{name}", &{variable}, .signature = "{signature}"}},')

    def _table(self, code: Any, position: Any, module: str) -> Any:
        """Starts a module's rows in the table of the current C function, and returns the table's writer."""
        if code.funcstate not in self._tables:
            code.globalstate.use_utility_code(self._reader)
            code.putln("static const __Pyx_ImportRow rows[] = {")
            self._tables[code.funcstate] = code.insertion_point()
            code.putln("{.kind = __PYX_END}")
            code.putln("};")
            code.put_error_if_neg(position, "__Pyx_ImportTable(rows)")
        table = self._tables[code.funcstate]
        table.putln(f'{{__PYX_MODULE, .name = "{module}"}},')
        return table
