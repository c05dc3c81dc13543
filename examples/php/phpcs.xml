<?xml version="1.0"?>
<!-- The rules of PHP_CodeSniffer. Run `phpcs` in this folder. `phpcbf` mends the formatting. -->
<ruleset name="qiang">
    <file>.</file>
    <arg name="extensions" value="php"/>

    <rule ref="PSR12"/>
    <rule ref="Generic.PHP.Syntax"/>
    <rule ref="Generic.PHP.RequireStrictTypes"/>
    <rule ref="Generic.CodeAnalysis.UnusedFunctionParameter"/>
    <rule ref="Squiz.PHP.NonExecutableCode"/>
</ruleset>
